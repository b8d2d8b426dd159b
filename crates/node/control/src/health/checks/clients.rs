//! Hints about what clients ask for and can never have, where their users may see no error.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use rivermark_inspect::status::{Finding, Kind, Message, Name};
use rivermark_output::human;
use rivermark_server::clients::pubsub::Subscribers;
use rivermark_server::clients::sentinel::Sentinel;
use rivermark_server::cluster::handle::ClusterHandle;
use rivermark_server::telemetry::Telemetry;
use rivermark_shards::{Counters, RefusalCause, ScriptRefusal};
use rivermark_wire::peer::NodeStatus;

use super::limits;
use super::refusals::{self, HINT_PREFIX, RefusalLog};

const LOG_TARGET: &str = "rivermark_server::health::checks::clients";
const NOTIFICATION_PREFIXES: [&str; 5] =
    ["__keyspace@", "__keyevent@", "__keyspace*", "__keyevent*", "__key*"];
/// How many master names or scripts a hint lists.
const NAMES_MAX: usize = 4;
/// The hint about the cache of scripts comes when the loaded ones take this much of it.
const CACHE_HINT_PERCENT: usize = 75;

pub struct ClientHints {
    cluster: Arc<ClusterHandle>,
    sentinel: Arc<Sentinel>,
    subscribers: Arc<Subscribers>,
    telemetry: Arc<Telemetry>,
    counters: Arc<Counters>,
    /// The kinds that have been logged.
    logged: Mutex<BTreeSet<String>>,
    refusal_log: Mutex<RefusalLog>,
}

impl ClientHints {
    pub fn new(
        cluster: Arc<ClusterHandle>,
        sentinel: Arc<Sentinel>,
        subscribers: Arc<Subscribers>,
        telemetry: Arc<Telemetry>,
        counters: Arc<Counters>,
    ) -> Self {
        let hints = Self {
            cluster,
            sentinel,
            subscribers,
            telemetry,
            counters,
            logged: Mutex::default(),
            refusal_log: Mutex::default(),
        };
        hints.check();
        hints
    }

    /// Returns the hints that apply now, and logs the first of each kind.
    pub fn check(&self) -> Vec<Finding> {
        let mut hints: Vec<_> =
            [self.master_names(), self.notifications(), self.refused_scripts(), self.script_cache()]
                .into_iter()
                .flatten()
                .collect();
        hints.extend(limits::hints(self.cluster.id(), &self.telemetry.limit_uses.all()));
        for Finding { kind, what, advice, .. } in &hints {
            if self.logged.lock().insert(kind.clone()) {
                tracing::warn!(target: LOG_TARGET, advice, "{what}");
            }
        }
        let node = self.cluster.id();
        let episodes = self.telemetry.refusals.episodes();
        hints.extend(refusals::hints(node, &self.cluster.topology(), &episodes));
        self.refusal_log.lock().update(node, &self.telemetry.refusals, &episodes, &hints);
        hints
    }

    fn master_names(&self) -> Option<Finding> {
        let names: Vec<_> = self
            .sentinel
            .names
            .lock()
            .in_use()
            .iter()
            .take(NAMES_MAX)
            .map(|name| format!("{name:?}"))
            .collect();
        let what = format!(
            "the Sentinel masters {} share their keys, so FLUSHDB through one deletes those of all",
            names.join(", ")
        );
        let advice =
            "give each program its own database with SELECT and deny it FLUSHALL, or give it its own cluster";
        (names.len() > 1).then(|| Finding::new(Kind::SentinelNames, what, advice))
    }

    fn refused_scripts(&self) -> Option<Finding> {
        let recent = self.counters.refused_scripts.recent();
        let advice = advice_for(recent.first()?.0.cause);
        let describe = |(ScriptRefusal { script, key, cause }, count): &(ScriptRefusal, u64)| {
            let mut text = Message::from(script);
            if let Some(key) = key {
                text = text.and(" on \"").and(Message::naming(Name::AnyKey, key)).and("\"");
            }
            text.and(format!(" at {} ({})", cause.name(), human::count(*count)))
        };
        let mut listed = Vec::from_iter(recent.iter().take(NAMES_MAX).map(describe));
        if recent.len() > NAMES_MAX {
            listed.push("and others, which the log names".into());
        }
        let what =
            Message::from("scripts were refused, and wrote nothing: ").and(Message::join(listed, ", "));
        let advice = format!(
            "{advice}. A library may hide the error. The hint ends ten minutes after the last refusal, or with CONFIG RESETSTAT on node {}",
            self.cluster.id()
        );
        Some(Finding::new(Kind::RefusedScripts, what, advice))
    }

    fn script_cache(&self) -> Option<Finding> {
        let loaded = self.cluster.raft.with_metadata(|machine| machine.scripts().loaded_bytes())?;
        let size = self.cluster.topology().settings().script_cache_bytes();
        let what = format!(
            "loaded scripts take {} of the {} in script-cache-size, and SCRIPT LOAD fails once they fill it",
            human::bytes(loaded as u64),
            human::bytes(size as u64)
        );
        let advice = "a program probably puts its data into the text of its scripts: let it pass arguments. SCRIPT FLUSH empties the cache";
        (loaded * 100 >= size * CACHE_HINT_PERCENT).then(|| Finding::new(Kind::ScriptCache, what, advice))
    }

    fn notifications(&self) -> Option<Finding> {
        let name = NOTIFICATION_PREFIXES
            .iter()
            .find_map(|prefix| self.subscribers.name_with_prefix(prefix.as_bytes()))?;
        let what = Message::from("a client has subscribed to \"")
            .and(Message::naming(Name::Channel(name.clone()), rivermark_output::printable(&name)))
            .and("\", but there are no keyspace notifications");
        let advice =
            "find it with CLIENT LIST TYPE pubsub. To act at a deadline, add a delayed entry to a stream";
        Some(Finding::new(Kind::KeyspaceNotifications, what, advice))
    }
}

fn advice_for(cause: RefusalCause) -> String {
    match cause {
        RefusalCause::Time
        | RefusalCause::ExtendedTime
        | RefusalCause::Memory
        | RefusalCause::ExtendedMemory => {
            format!("let the script do less at once, or raise {} at the nodes of its clients", cause.name())
        }
        RefusalCause::Output => "let the script do less at once".to_owned(),
        RefusalCause::Killed => "check that its client has repeated the work".to_owned(),
        RefusalCause::Depth => "let the script return a flatter table".to_owned(),
        RefusalCause::Maxmemory | RefusalCause::MemoryShort | RefusalCause::DiskShort => {
            "make room. Until then, a script may add data only after it has removed some".to_owned()
        }
    }
}

/// One hint of each kind, from the first node or router that has it. Each of them counts its own refusals and failures.
pub(crate) fn reported<'a>(responses: impl Iterator<Item = &'a NodeStatus>) -> Vec<Finding> {
    let mut by_kind = BTreeMap::new();
    for response in responses {
        let of_routers = response.routers.iter().map(|router| (router.node, &router.hints));
        for (node, hints) in [(response.id, &response.hints)].into_iter().chain(of_routers) {
            for hint in hints {
                let owner = if hint.kind.starts_with(HINT_PREFIX)
                    || [
                        Kind::PassedOver.name(),
                        Kind::PinnedDisk.name(),
                        Kind::PinnedMemory.name(),
                        Kind::UserLimit.name(),
                    ]
                    .contains(&&*hint.kind)
                {
                    Some(node)
                } else {
                    None
                };
                by_kind.entry((&hint.kind, owner)).or_insert_with(|| Finding::from(hint.clone()).on(node));
            }
        }
    }
    by_kind.into_values().collect()
}
