//! What nodes ask each other about their streams.

use bytes::Bytes;
use rivermark_inspect::clients::{ClientRef, ClientsRequest};
use rivermark_inspect::keys::{KeysRequest, ValueRequest};
use rivermark_inspect::peek::{DetailRequest, DryRunRequest};
use rivermark_inspect::policy::{DeadLettersRequest, PolicyTarget, RemovalRequest, TrialRequest};
use rivermark_inspect::queues::QueuesRequest;
use rivermark_inspect::search::SearchRequest;
use rivermark_inspect::{
    CountRequest, EntriesRequest, GroupColumn, ListRequest, SeriesRequest, StreamColumn, Text,
};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum InspectRequest {
    Shard(u32, Box<ShardRequest>),
    Logs,
    /// The response has the points of each shard that the node has recorded.
    Series(SeriesRequest),
    Clients(ClientsRequest),
    CloseClient(ClientRef),
    /// The response is the number of the user's connections that the node has closed.
    CloseUser(Text),
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum ShardRequest {
    Streams(ListRequest<StreamColumn>),
    Groups(ListRequest<GroupColumn>),
    Detail(DetailRequest),
    /// 0.5.0 uses the other name if the request has `state` or `delayed`.
    #[serde(alias = "SelectedEntries")]
    Entries(EntriesRequest),
    /// With the most groups to report.
    Policy(PolicyTarget, usize),
    /// With the dead-letter stream.
    DeadLetters(Text, DeadLettersRequest),
    Search(SearchRequest),
    Removal(RemovalRequest),
    /// This request needs no permission, because nodes send it only for groups that the user may see.
    CountDeadLetters(Vec<CountRequest>),
    DryRun(DryRunRequest),
    Trial(TrialRequest),
    Keys(KeysRequest),
    Value(ValueRequest),
    Queues(QueuesRequest),
}

/// How current a replica is; greater is better. A response about a shard is a pair of this and a `Result`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Freshness {
    pub leads: bool,
    pub applied: u64,
    pub applied_at: u64,
    pub node: u64,
    /// The slot epoch of the table or the machine from which the response was read. It says which slots the response covers.
    pub slot_epoch: u64,
}

pub(super) fn encode(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).expect("questions and answers are plain data").into()
}
