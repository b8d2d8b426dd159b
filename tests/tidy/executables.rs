//! Git tracks no compiled executable, whether plain, compressed or in an archive: every clone would carry it
//! forever. Scripts are allowed.

use std::fs::File;
use std::io::{self, Read};
use std::process::Command;

use rivermark_tests::root;

const TAR_BLOCK: u64 = 512;
const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";

/// Formats by their first bytes.
type Formats = &'static [(&'static str, &'static [u8])];

const EXECUTABLE: Formats = &[
    ("ELF", b"\x7fELF"),
    ("Mach-O", b"\xcf\xfa\xed\xfe"),
    ("Mach-O", b"\xca\xfe\xba\xbe"),
    ("PE", b"MZ\x90\0"),
    ("PE", b"MZx\0"),
];

/// These could hide an executable from this check, which unpacks only zstd and tar.
const OPAQUE: Formats = &[
    ("gzip", b"\x1f\x8b\x08"),
    ("xz", b"\xfd7zXZ\0"),
    ("bzip2", b"BZh"),
    ("lz4", b"\x04\x22\x4d\x18"),
    ("zip", b"PK\x03\x04"),
    ("7z", b"7z\xbc\xaf"),
    ("ar", b"!<arch>\n"),
];

fn read_block(reader: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut block = Vec::new();
    reader.take(TAR_BLOCK).read_to_end(&mut block)?;
    Ok(block)
}

fn is_tar_header(block: &[u8]) -> bool {
    block.get(257..262) == Some(b"ustar")
}

/// Why these contents must not be tracked, if there is a reason.
fn violation(contents: &mut dyn Read) -> io::Result<Option<String>> {
    let head = read_block(contents)?;
    let format = |formats: Formats| formats.iter().find(|(_, magic)| head.starts_with(magic));
    let mut whole = head.as_slice().chain(contents);
    if let Some((name, _)) = format(EXECUTABLE) {
        Ok(Some(format!("{name} executable")))
    } else if let Some((name, _)) = format(OPAQUE) {
        Ok(Some(format!("{name} cannot be checked for executables; use tar and zstd")))
    } else if head.starts_with(ZSTD) {
        violation(&mut zstd::Decoder::new(whole)?)
    } else if is_tar_header(&head) {
        violation_in_tar(&mut whole)
    } else {
        Ok(None)
    }
}

fn violation_in_tar(archive: &mut dyn Read) -> io::Result<Option<String>> {
    loop {
        let header = read_block(archive)?;
        if header.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        if !is_tar_header(&header) {
            return Err(io::Error::other("invalid tar header"));
        }
        let field = |bytes| String::from_utf8_lossy(bytes).trim_matches(['\0', ' ']).to_owned();
        let size = u64::from_str_radix(&field(&header[124..136]), 8).map_err(io::Error::other)?;
        let mut member = archive.take(size);
        if let Some(reason) = violation(&mut member)? {
            return Ok(Some(format!("{}: {reason}", field(&header[..100]))));
        }
        let rest = member.limit() + size.next_multiple_of(TAR_BLOCK) - size;
        io::copy(&mut archive.take(rest), &mut io::sink())?;
    }
}

#[test]
fn no_executable_is_tracked() {
    let listed = Command::new("git").args(["ls-files", "-z"]).current_dir(root()).output();
    let listed = listed.expect("git is installed");
    assert!(listed.status.success(), "git ls-files: {}", String::from_utf8_lossy(&listed.stderr));
    let mut found = Vec::new();
    // Git also lists files that were deleted since the last commit.
    let paths = String::from_utf8(listed.stdout).expect("paths are UTF-8");
    for path in paths.split_terminator('\0').filter(|path| root().join(path).is_file()) {
        let checked = File::open(root().join(path)).and_then(|mut file| violation(&mut file));
        let reason = checked.unwrap_or_else(|error| Some(format!("cannot be read: {error}")));
        found.extend(reason.map(|reason| format!("{path}: {reason}")));
    }
    assert!(
        found.is_empty(),
        "git must not track executables (docs/contributing/testing.md):\n{}",
        found.join("\n")
    );
}

#[test]
fn executables_are_found_in_compressed_files_and_archives() {
    let directory = tempfile::TempDir::new().expect("a temporary directory");
    let script = b"#!/bin/sh\n".repeat(100);
    let mut program = Vec::new();
    let this_test = File::open(std::env::current_exe().expect("a path")).expect("readable");
    this_test.take(2000).read_to_end(&mut program).expect("readable");
    let compress = |bytes: &[u8]| zstd::encode_all(bytes, 1).expect("compressed");
    for (name, bytes) in [("script", &script), ("program", &program), ("program.zst", &compress(&program))] {
        std::fs::write(directory.path().join(name), bytes).expect("written");
    }
    let tar = |arguments: &[&str]| {
        let output = Command::new("tar").arg("-c").args(arguments).current_dir(directory.path()).output();
        output.expect("tar is installed").stdout
    };
    for (contents, expected) in [
        (Vec::new(), None),
        (script, None),
        (compress(&tar(&["script"])), None),
        (compress(&program), Some("ELF executable")),
        (program, Some("ELF executable")),
        (compress(&tar(&["script", "program"])), Some("program: ELF executable")),
        (tar(&["script", "program.zst"]), Some("program.zst: ELF executable")),
        (tar(&["-z", "program"]), Some("gzip cannot be checked for executables; use tar and zstd")),
    ] {
        assert_eq!(violation(&mut contents.as_slice()).expect("readable").as_deref(), expected);
    }
}
