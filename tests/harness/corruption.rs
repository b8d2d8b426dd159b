//! Damages files of a node that is not running, and checks whether its cluster has recovered.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

const PAGE_BYTES: usize = 4096;

/// Whether every shard in a status has three replicas, and all of them vote.
pub fn all_vote(status: &serde_json::Value) -> bool {
    let shards = status["shards"].as_array().expect("a list of shards");
    shards.iter().all(|shard| {
        let replicas = shard["replicas"].as_array().expect("a list of replicas");
        let votes =
            |replica: &serde_json::Value| replica["role"] == "leader" || replica["role"] == "follower";
        replicas.len() == 3 && replicas.iter().all(votes)
    })
}

/// Flips a bit in some file or, now and then, truncates a file. Every kind of file is equally likely. Returns a
/// description of the damage.
pub fn damage(directory: &Path, random: &mut StdRng) -> String {
    let mut files = Vec::new();
    collect(directory, &mut files);
    let kinds: BTreeSet<String> = files.iter().map(|file| kind(directory, file)).collect();
    let kinds: Vec<String> = kinds.into_iter().collect();
    let chosen = kinds.choose(random).expect("there are files");
    files.retain(|file| kind(directory, file) == *chosen);
    let path = files.choose(random).expect("the kind has files");
    let file = File::options().read(true).write(true).open(path).expect("a file of the node");
    let name = path.strip_prefix(directory).expect("inside").display();
    let bytes = fs::read(path).expect("a file of the node");
    if random.random_bool(0.15) {
        let length = random.random_range(0..bytes.len());
        file.set_len(length as u64).expect("it can be cut");
        return format!("{name} truncated from {} to {length} bytes", bytes.len());
    }
    let at = choose_offset(&bytes, random);
    let bit = random.random_range(0..8);
    file.write_all_at(&[bytes[at] ^ (1 << bit)], at as u64).expect("it can be written");
    format!("{name} byte {at} bit {bit}")
}

/// Chooses a position, usually where something is written, because log files are mostly zeros.
fn choose_offset(bytes: &[u8], random: &mut StdRng) -> usize {
    let used: Vec<usize> = (0..bytes.len())
        .step_by(PAGE_BYTES)
        .filter(|start| bytes[*start..bytes.len().min(start + PAGE_BYTES)].iter().any(|byte| *byte != 0))
        .collect();
    let is_used = random.random_bool(0.9);
    match used.choose(random).filter(|_| is_used) {
        Some(start) => {
            let end = bytes.len().min(start + PAGE_BYTES);
            let last = bytes[*start..end].iter().rposition(|byte| *byte != 0).unwrap_or(0);
            start + random.random_range(0..=last)
        }
        None => random.random_range(0..bytes.len()),
    }
}

fn collect(directory: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).expect("a directory of the node") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            collect(&path, files);
        } else if fs::metadata(&path).is_ok_and(|found| found.len() > 0) {
            files.push(path);
        }
    }
    files.sort();
}

/// The top directory, and the file's extension or, without one, its name.
fn kind(directory: &Path, file: &Path) -> String {
    let inside = file.strip_prefix(directory).expect("inside");
    let top = inside.components().next().expect("a name").as_os_str().to_string_lossy().into_owned();
    let last = file.extension().or(file.file_name()).expect("a name").to_string_lossy();
    format!("{top} {last}")
}
