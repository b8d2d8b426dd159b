//! The workloads, and the size that each has unless the command line says otherwise.

use clap::ValueEnum;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// XADD.
    Write,
    /// XADD, while as many connections again send XREADGROUP COUNT 100 and XACK.
    Group,
    /// XREVRANGE COUNT 100.
    Range,
    /// XADD at a fixed rate, while as many connections again are blocked in XREADGROUP NOACK.
    Delivery,
    /// XADD and then XTRIM, on a random one of many streams.
    Activity,
    /// XREVRANGE COUNT 20, on a random one of many short streams.
    Feed,
    /// Pipelines of pairs of XADD and EXPIRE, on random streams.
    Expiring,
    /// XREADGROUP COUNT 10, and then one XACK for each entry.
    Workers,
    /// Like `workers`, but each job is a transaction: XADD to one of eight other streams, and XACK.
    Stages,
    /// Pairs of clients in turn: XADD, and a blocking XREADGROUP on the other's stream.
    RequestReply,
    /// Readers that are blocked in XREAD, while each stream gets an entry every 2 ms.
    Chat,
    /// Clients that page through a long stream with XRANGE COUNT 1000.
    Replay,
    /// XADD of 64 kB.
    Large,
    /// Pipelines of pairs of XADD and XLEN, on one stream.
    Mixed,
    /// Pipelines of transactions of one XADD each, on one stream.
    Transactions,
    /// Workers that send each XACK together with a blocking XREADGROUP COUNT 1.
    AckAndRead,
    /// Like `request-reply`, but without NOACK: each XADD is followed by an XACK.
    RequestReplyAck,
    /// Bursts of RPUSH, with one job for each of the workers that are blocked in BLPOP.
    ListQueue,
    /// BullMQ's pattern: one script adds a job, one takes it, and one finishes it.
    ScriptQueue,
    /// A script that counts the calls of a user within a minute.
    RateLimiter,
    /// GET of a random one of many strings.
    Get,
}

pub struct Defaults {
    /// The prefix of the names of its streams. Workloads whose streams must have a certain length do not share them.
    pub prefix: &'static str,
    pub shapes: &'static [(usize, usize)],
    pub streams: usize,
    pub fill: u64,
    pub maxlen: u64,
    pub payload_bytes: usize,
}

const BASE: Defaults = Defaults {
    prefix: "bench:",
    shapes: &[(1, 1), (50, 1), (50, 32)],
    streams: 16,
    fill: 0,
    maxlen: 100_000,
    payload_bytes: 100,
};

impl Workload {
    pub fn name(self) -> String {
        self.to_possible_value().expect("no workload is hidden").get_name().to_owned()
    }

    pub fn defaults(self) -> Defaults {
        let own = |prefix, shapes, streams| Defaults { prefix, shapes, streams, ..BASE };
        match self {
            Self::Write | Self::Group | Self::Range | Self::Delivery => BASE,
            Self::Activity => Defaults { maxlen: 1000, ..own("bench:activity:", &[(50, 1)], 100_000) },
            Self::Feed => Defaults { fill: 10, ..own("bench:feed:", &[(50, 1)], 100_000) },
            Self::Expiring => own("bench:expiring:", &[(4, 50)], 5000),
            Self::Mixed | Self::Transactions => own("bench:pipelines:", &[(4, 50)], 1),
            Self::Workers | Self::Stages | Self::AckAndRead => {
                Defaults { fill: 200_000, ..own("bench:jobs:", &[(16, 1)], 1) }
            }
            Self::RequestReply | Self::RequestReplyAck => own("bench:requests:", &[(1, 1)], 1),
            Self::ListQueue => own("bench:list:", &[(32, 1)], 1),
            Self::ScriptQueue => own("bench:script-queue:", &[(1, 1)], 1),
            Self::RateLimiter => own("bench:limit:", &[(50, 1)], 1),
            Self::Get => own("bench:string:", &[(50, 1)], 10_000),
            Self::Chat => Defaults { maxlen: 1000, ..own("bench:chat:", &[(500, 1)], 5) },
            Self::Replay => Defaults { fill: 500_000, ..own("bench:replay:", &[(2, 1)], 1) },
            Self::Large => {
                Defaults { maxlen: 200, payload_bytes: 64_000, ..own("bench:large:", &[(4, 1)], 4) }
            }
        }
    }

    /// Explains the reported numbers.
    pub fn meaning(self) -> &'static str {
        match self {
            Self::Write | Self::Large => "XADD; latency from sending a pipeline to its last reply",
            Self::Group => {
                "entries read by a group and acked; latency from before an entry's XADD to its delivery"
            }
            Self::Range => {
                "entries read by XREVRANGE COUNT 100; latency from sending a pipeline to its last reply"
            }
            Self::Delivery => {
                "entries delivered to blocked consumers at a fixed rate; latency from an entry's scheduled XADD to its delivery"
            }
            Self::Activity => "XADDs, each with its XTRIM; latency of both together",
            Self::Feed => "XREVRANGE COUNT 20; latency from sending a pipeline to its last reply",
            Self::Expiring => "pairs of XADD and EXPIRE; latency from sending a pipeline to its last reply",
            Self::Mixed => "pairs of XADD and XLEN; latency from sending a pipeline to its last reply",
            Self::Transactions => "transactions; latency from sending a pipeline to its last reply",
            Self::AckAndRead => "jobs read and acked; latency of an XACK with the next read",
            Self::Workers => "jobs read and acked; latency of an XACK",
            Self::Stages => "jobs read and passed on; latency of a transaction",
            Self::ListQueue => {
                "jobs taken by blocked workers; latency from before a burst to its last delivery"
            }
            Self::ScriptQueue => "jobs added, taken and finished; latency of the three scripts together",
            Self::RateLimiter => "calls of the script; latency from sending a pipeline to its last reply",
            Self::Get => "GET; latency from sending a pipeline to its last reply",
            Self::RequestReply | Self::RequestReplyAck => {
                "round trips; latency from before a request's XADD to the delivery of its reply"
            }
            Self::Chat => "entries delivered to readers; latency from before an entry's XADD to its delivery",
            Self::Replay => "entries read by XRANGE COUNT 1000; latency of a page",
        }
    }
}
