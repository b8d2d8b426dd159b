//! Makes `proto/generated` without protoc: protox parses, tonic-prost-build generates.

use std::path::Path;

/// Each file, and the module made of it.
const FILES: [(&str, &str); 3] = [
    ("raft/v1/raft.proto", "rivermark.raft.v1.rs"),
    ("peer/v1/peer.proto", "rivermark.peer.v1.rs"),
    ("backup/v1/backup.proto", "rivermark.backup.v1.rs"),
];

/// The messages that are part of the JSON of /v1/status.
const IN_JSON: [&str; 7] =
    ["NodeStatus", "ResourcePressure", "StorageStatus", "NodeUsage", "LostFile", "OtherCluster", "RefusalCount"];
/// The fields of `NodeStatus` that the JSON leaves out, or shows elsewhere.
const NOT_IN_JSON: [&str; 13] = [
    "largest_data",
    "topology_epoch",
    "replicas",
    "routers",
    "replicas_rebuilt",
    "workload",
    "router_workloads",
    "configured_goal",
    "ignored_password",
    "findings",
    "has_password",
    "password",
    "hints",
];

fn main() -> anyhow::Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let out = root.join("generated");
    let descriptors = protox::compile(FILES.map(|(file, _)| file), [&root])?;
    // Payloads stay slices of the received buffer.
    let mut builder = tonic_prost_build::configure().bytes(".").out_dir(&out);
    for message in IN_JSON {
        let derive = "#[derive(serde::Serialize, serde::Deserialize)] #[serde(default)]";
        builder = builder.message_attribute(format!(".rivermark.peer.v1.{message}"), derive);
    }
    for field in NOT_IN_JSON {
        builder = builder.field_attribute(format!(".rivermark.peer.v1.NodeStatus.{field}"), "#[serde(skip)]");
    }
    builder.compile_fds(descriptors)?;
    for (file, module) in FILES {
        // `tests/tidy` compares it, so that a changed file without new code is noticed.
        let checksum = crc32c::crc32c(&std::fs::read(root.join(file))?);
        let code = std::fs::read_to_string(out.join(module))?;
        std::fs::write(out.join(module), format!("// Of {file}, checksum {checksum:08x}: cargo xtask proto\n{code}"))?;
    }
    Ok(())
}
