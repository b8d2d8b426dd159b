//! Tests decoders: whatever the bytes, a decoder must neither panic nor use memory out of proportion to its
//! input.
//!
//! Random bytes hardly ever get past a decoder's first check. So a test supplies valid encodings, and
//! [`decoder`] damages them in the ways that matter: numbers become huge, lists end early, parts are
//! repeated, one encoding continues as another. Where there is a checksum, the test recomputes it over the
//! damaged bytes before they are decoded.
//!
//! Every input that ever broke a decoder stays in the `corpus` folder of its crate and is tried first.
//! docs/testing.md explains how to look for more.

mod damage;

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use proptest::strategy::Strategy;
use proptest::test_runner::{Config, RngAlgorithm, TestError, TestRng, TestRunner};

use damage::damage;

/// Memory that a decoder may hold for each byte of its input: a tag of one byte may become a command.
const MEMORY_PER_BYTE_MAX: u64 = 1024;
/// Memory that a decoder may hold for any input.
const MEMORY_ALWAYS: u64 = 256 * 1024;
/// Inputs between two looks at the clock.
const ROUND_INPUTS: u32 = 512;

/// Lets `decode` read the inputs kept in the folder, then valid encodings and damaged ones. `FUZZ_SEED`
/// chooses them, and there is one round, or as many as fit into `FUZZ_SECONDS`. `decode` should panic if it
/// reads something that it would then write differently.
///
/// # Panics
/// If `decode` panics or uses too much memory. The input, made as short as possible, is then in the folder.
pub fn decoder(corpus: &str, valid: impl Strategy<Value = Vec<u8>> + 'static, decode: impl Fn(&[u8])) {
    let corpus = Path::new(corpus);
    for path in kept(corpus) {
        let bytes = fs::read(&path).expect("a listed file is readable");
        eprintln!("{}", path.display());
        bounded(&bytes, &decode);
    }
    let inputs = damage(valid);
    let seed = number("FUZZ_SEED", 1);
    let until = Instant::now() + Duration::from_secs(number("FUZZ_SECONDS", 0));
    let mut rounds = 0;
    while rounds == 0 || Instant::now() < until {
        if let Err(error) = runner(seed, rounds).run(&inputs, |bytes| {
            bounded(&bytes, &decode);
            Ok(())
        }) {
            fail(corpus, error);
        }
        rounds += 1;
    }
    println!("{}: {} inputs", corpus.display(), rounds * u64::from(ROUND_INPUTS));
}

fn kept(corpus: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(corpus).into_iter().flatten();
    let mut paths: Vec<PathBuf> = files.map(|file| file.expect("a readable folder").path()).collect();
    paths.sort();
    paths
}

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().map_or(default, |text| text.parse().expect("a number"))
}

fn runner(seed: u64, round: u64) -> TestRunner {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    bytes[8..16].copy_from_slice(&round.to_le_bytes());
    let config = Config { cases: ROUND_INPUTS, failure_persistence: None, ..Config::default() };
    TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, &bytes))
}

fn bounded(bytes: &[u8], decode: impl Fn(&[u8])) {
    let mut outcome = Ok(());
    let attempt = || outcome = catch_unwind(AssertUnwindSafe(|| decode(bytes)));
    // The measurement has to finish even if the decoder panics.
    let held = allocation_counter::measure(attempt).bytes_max;
    if let Err(panic) = outcome {
        resume_unwind(panic);
    }
    let allowed = MEMORY_ALWAYS + MEMORY_PER_BYTE_MAX * bytes.len() as u64;
    assert!(held <= allowed, "{} bytes of input take {held} bytes of memory", bytes.len());
}

fn fail(corpus: &Path, error: TestError<Vec<u8>>) -> ! {
    let TestError::Fail(reason, bytes) = error else { panic!("{error}") };
    let name = bytes.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    });
    let path = corpus.join(format!("{name:016x}"));
    let written = fs::create_dir_all(corpus).and_then(|()| fs::write(&path, &bytes));
    panic!("{reason}\ninput \"{}\"\nkept as {}: {written:?}", bytes.escape_ascii(), path.display());
}
