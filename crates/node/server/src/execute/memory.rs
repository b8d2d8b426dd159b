//! MEMORY STATS and DOCTOR: the memory of this node, as far as it is measured.

use bytes::Bytes;
use rivermark_protocol::Frame;
use rivermark_protocol::commands::parsed::MemoryCommand;

use crate::clients::Clients;
use crate::cluster::handle::ClusterHandle;
use crate::process::usage;

/// DOCTOR reports nothing if less memory than this is resident.
const DOCTOR_RESIDENT_BYTES_MIN: u64 = 5 * 1024 * 1024;
/// DOCTOR mentions the clients' buffers if they are larger than this on average, as in Redis.
const CLIENT_BYTES_THRESHOLD: u64 = 200 * 1024;
/// DOCTOR mentions the machine's memory if the node takes more than this percentage of it.
const SYSTEM_PERCENT_THRESHOLD: u64 = 85;

pub fn execute(cluster: &ClusterHandle, clients: &Clients, command: MemoryCommand) -> Frame {
    match command {
        MemoryCommand::Stats => stats(cluster, clients),
        MemoryCommand::Doctor => Frame::Verbatim(Bytes::from(doctor(&MemoryStats::of(clients)))),
    }
}

struct MemoryStats {
    resident: u64,
    peak: u64,
    system: u64,
    clients: u64,
    client_bytes: u64,
}

impl MemoryStats {
    fn of(clients: &Clients) -> Self {
        Self {
            resident: usage::resident_bytes(),
            peak: usage::peak_bytes(),
            system: usage::system_bytes(),
            clients: clients.count() as u64,
            client_bytes: clients.memory_bytes() as u64,
        }
    }
}

fn stats(cluster: &ClusterHandle, clients: &Clients) -> Frame {
    let usage = MemoryStats::of(clients);
    let keys: usize = cluster.raft.statuses().iter().map(|replica| replica.keys).sum();
    let percent = |part: u64, whole: u64| 100.0 * part as f64 / whole.max(1) as f64;
    let integer = |value: u64| Frame::Integer(value.cast_signed());
    Frame::fields([
        ("peak.allocated", integer(usage.peak)),
        ("total.allocated", integer(usage.resident)),
        ("clients.normal", integer(usage.client_bytes)),
        ("keys.count", integer(keys as u64)),
        ("peak.percentage", Frame::Double(percent(usage.resident, usage.peak))),
        ("allocator.resident", integer(usage.resident)),
    ])
}

fn doctor(usage: &MemoryStats) -> String {
    if usage.resident < DOCTOR_RESIDENT_BYTES_MIN {
        return "This node uses very little memory: there is nothing to look for.\n".to_owned();
    }
    let mut remarks = String::new();
    if usage.peak > usage.resident * 3 / 2 {
        remarks.push_str(
            " * Peak memory: at some time this node took more than 150 % of what it takes now. The allocator \
             gives memory back only in part.\n",
        );
    }
    if usage.system > 0 && usage.resident > usage.system / 100 * SYSTEM_PERCENT_THRESHOLD {
        remarks.push_str(
            " * Machine: this node takes most of the memory of its machine. Lower history-memory, \
             delete streams, or move shards to more nodes.\n",
        );
    }
    if usage.clients > 0 && usage.client_bytes / usage.clients > CLIENT_BYTES_THRESHOLD {
        remarks.push_str(
            " * Clients: the buffers of connections take more than 200 KiB each on average. CLIENT LIST shows \
             which (tot-mem), and whether a client does not read its replies (obl).\n",
        );
    }
    if remarks.is_empty() {
        "Nothing remarkable about the memory of this node.\n".to_owned()
    } else {
        format!("About the memory of this node:\n{remarks}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;
    const HEALTHY: MemoryStats =
        MemoryStats { resident: GIB, peak: GIB, system: 4 * GIB, clients: 2, client_bytes: 1000 };

    #[test]
    fn doctor_reports_only_exceeded_thresholds() {
        assert!(doctor(&MemoryStats { resident: 1, ..HEALTHY }).contains("very little"));
        assert!(doctor(&HEALTHY).starts_with("Nothing remarkable"));
        for (usage, word) in [
            (MemoryStats { peak: 2 * GIB, ..HEALTHY }, "Peak"),
            (MemoryStats { system: GIB + 1, ..HEALTHY }, "Machine"),
            (MemoryStats { client_bytes: GIB, ..HEALTHY }, "Clients"),
        ] {
            let text = doctor(&usage);
            assert!(text.contains(word) && text.matches(" * ").count() == 1, "{text}");
        }
    }
}
