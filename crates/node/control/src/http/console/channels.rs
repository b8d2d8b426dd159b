//! The channels and patterns that have subscribers, among those that a user may subscribe to.

use std::cmp::Reverse;

use rivermark_inspect::keys::{ChannelRow, Channels};
use rivermark_inspect::{Failure, Text};
use rivermark_protocol::commands::parsed::Topic;
use rivermark_server::clients::access::Principal;
use rivermark_server::clients::pubsub::PubSub;
use rivermark_types::DatabaseIndex;

const ROWS_MAX: usize = 1000;

pub(super) async fn list(
    pubsub: &PubSub,
    account: &Principal,
    pattern: Option<Text>,
) -> Result<Channels, Failure> {
    let may = |command| account.may(command, DatabaseIndex::default(), b"");
    if let Some(command) = ["pubsub|channels", "pubsub|numsub"].into_iter().find(|command| !may(command)) {
        return Err(Failure::may_not_run(command));
    }
    let pattern = pattern.filter(|pattern| !pattern.0.is_empty()).unwrap_or_else(|| Text::of("*"));
    let mut rows = Vec::new();
    for topic in Topic::ALL {
        let (kind, command) = match topic {
            Topic::Channel => ("channel", "pubsub|channels"),
            Topic::Pattern => ("pattern", "pubsub|numpat"),
            Topic::ShardChannel => ("shard channel", "pubsub|shardchannels"),
        };
        if may(command) {
            let counts = pubsub.count_everywhere(topic, pattern.0.clone()).await;
            let visible =
                counts.into_iter().filter(|(name, _)| account.permissions().may_receive(topic, name));
            rows.extend(visible.map(|(name, subscribers)| ChannelRow {
                name: Text(name),
                kind: kind.to_owned(),
                subscribers,
            }));
        }
    }
    let matched = rows.len() as u64;
    rows.sort_by_key(|row| Reverse(row.subscribers));
    rows.truncate(ROWS_MAX);
    Ok(Channels { matched, rows })
}
