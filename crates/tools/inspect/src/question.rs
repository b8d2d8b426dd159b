//! The questions that the console and the JSON routes ask a node. Each is one row: its request, and the type of its answer.
//!
//! To add one, add a row here. The compiler then asks for an arm in `control/src/http/console/user/questions.rs`.

use crate::clients::{ClientListing, ClientsRequest};
use crate::command::UserRow;
use crate::entry::Entries;
use crate::keys::{Channels, KeyListing, KeysRequest, ValuePage, ValueRequest};
use crate::logs::NodeLogs;
use crate::peek::{Detail, DetailRequest, DryRun, DryRunRequest};
use crate::policy::{
    DeadLetters, DeadLettersRequest, DefaultPolicies, PolicyReport, PolicyTarget, Removal, RemovalRequest,
    TrialRequest, TrialWarning,
};
use crate::queues::{QueueListing, QueuesRequest};
use crate::request::{EntriesRequest, GroupColumn, ListRequest, StreamColumn};
use crate::row::{GroupRow, Listing, StreamRow};
use crate::search::{SearchRequest, SearchResults};
use crate::series::{Series, SeriesRequest};
use crate::text::{Id, Text};
use crate::usage::{Usage, UsageRequest};

pub trait Question {
    type Answer;

    fn with_answer(self, answer: &mut Option<Self::Answer>) -> AnyQuestion<'_>;
}

macro_rules! questions {
    ($($(#[$doc:meta])* $name:ident($request:ty) -> $answer:ty;)+) => {
        /// Any question, with the place for its answer. A trait object can take this, whereas it could not have a generic method.
        pub enum AnyQuestion<'a> {
            $($(#[$doc])* $name($request, &'a mut Option<$answer>),)+
        }

        $(impl Question for $request {
            type Answer = $answer;

            fn with_answer(self, answer: &mut Option<$answer>) -> AnyQuestion<'_> {
                AnyQuestion::$name(self, answer)
            }
        })+
    };
}

questions! {
    Streams(ListRequest<StreamColumn>) -> Listing<StreamRow>;
    Groups(ListRequest<GroupColumn>) -> Listing<GroupRow>;
    Detail(DetailRequest) -> Detail;
    Entries(EntriesRequest) -> Entries;
    Series(SeriesRequest) -> Series;
    Search(SearchRequest) -> SearchResults;
    PendingIds(PendingIdsRequest) -> Vec<Id>;
    Policy(PolicyRequest) -> PolicyReport;
    DefaultPolicies(DefaultPoliciesRequest) -> DefaultPolicies;
    DeadLetters(DeadLettersInStream) -> DeadLetters;
    Removal(RemovalRequest) -> Removal;
    DryRun(DryRunRequest) -> DryRun;
    Trial(TrialRequest) -> Vec<TrialWarning>;
    Keys(KeysRequest) -> KeyListing;
    Value(ValueRequest) -> ValuePage;
    Queues(QueuesRequest) -> QueueListing;
    /// The answer is the source.
    Script(ScriptRequest) -> Text;
    Channels(ChannelsRequest) -> Channels;
    Clients(ClientsRequest) -> ClientListing;
    /// The answer has each node's id, and its logs if it has responded.
    Logs(LogsRequest) -> Vec<(u64, Option<NodeLogs>)>;
    Users(UsersRequest) -> Vec<UserRow>;
    Usage(UsageRequest) -> Usage;
}

/// The ids that XPENDING lists with these arguments.
pub struct PendingIdsRequest {
    pub db: u8,
    pub arguments: Vec<Text>,
}

pub struct PolicyRequest {
    pub target: PolicyTarget,
    /// Without a group in `target`, the report has up to this many of the stream's groups.
    pub groups_max: usize,
}

impl PolicyRequest {
    /// For the target's own policy alone.
    pub fn of(target: PolicyTarget) -> Self {
        Self { target, groups_max: 0 }
    }
}

pub struct DefaultPoliciesRequest;

/// A group's dead letters in one of its dead-letter streams.
pub struct DeadLettersInStream {
    pub stream: Text,
    pub request: DeadLettersRequest,
}

pub struct ChannelsRequest {
    pub pattern: Option<Text>,
}

pub struct ScriptRequest {
    pub sha1: Text,
}

impl ScriptRequest {
    /// No command returns the source of a script. So this takes those that return the source of functions, and the calls of all users.
    pub const COMMANDS: [&str; 2] = ["function|list", "slowlog|get"];
}

pub struct LogsRequest;

pub struct UsersRequest;
