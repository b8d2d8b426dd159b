//! Makes `proto/generated` without protoc: protox parses, tonic-prost-build generates.

use std::path::Path;

/// Each file, and the module made of it.
const FILES: [(&str, &str); 3] = [
    ("raft/v1/raft.proto", "rivermark.raft.v1.rs"),
    ("peer/v1/peer.proto", "rivermark.peer.v1.rs"),
    ("backup/v1/backup.proto", "rivermark.backup.v1.rs"),
];

fn main() -> anyhow::Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let out = root.join("generated");
    let descriptors = protox::compile(FILES.map(|(file, _)| file), [&root])?;
    // Payloads stay slices of the received buffer.
    tonic_prost_build::configure().bytes(".").out_dir(&out).compile_fds(descriptors)?;
    for (file, module) in FILES {
        // `tests/tidy` compares it, so that a changed file without new code is noticed.
        let checksum = crc32c::crc32c(&std::fs::read(root.join(file))?);
        let code = std::fs::read_to_string(out.join(module))?;
        std::fs::write(out.join(module), format!("// Of {file}, checksum {checksum:08x}: cargo xtask proto\n{code}"))?;
    }
    Ok(())
}
