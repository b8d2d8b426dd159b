//! Models of the migration of slots from a source shard to a target shard. Each one covers one concern in every order of
//! steps, and takes for granted what the others show:
//!
//! | Model | Concern |
//! |---|---|
//! | `routing` | a connection whose router has a stale slot map |
//! | `fence` | transactions and dead letters between shards |
//! | `handover` | what Detach and Attach pass on, and a deposed driver that repeats them |
//! | `replicas` | the slot image on each node, under crashes and lost or restored disks |
//! | `founding` | the start of a new shard |
//!
//! Except in `replicas` and `founding`, a shard is a single state machine, as Raft makes it.

mod fence;
mod founding;
mod handover;
mod replicas;
mod routing;

use crate::exhaustive::{self, Check, search_for_progress};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Invariant {
    /// Every slot has at most one owner.
    OneOwner,
    /// Nothing is applied at a shard that does not own its key.
    AppliedAtOwner,
    AppliedOnce,
    /// The commands of a connection for one key keep their order. So do transactions with the same first key, and the
    /// dead letters of a group.
    InOrder,
    /// A command without keys misses no slot.
    CoversAllSlots,
    /// A migration makes no command fail.
    NoError,
    TimeAdvances,
    /// No version of a key is used twice, so WATCH notices every change.
    VersionsAdvance,
    /// The move balances of all shards cancel out, which a backup requires.
    MovesBalance,
    /// A replica is rebuilt for lack of an image only if a directory was restored.
    NoFalseAlarm,
    /// A shard is one Raft group.
    OneGroup,
    /// From every state, the migration ends and all work is applied, unless more goes wrong.
    Finishes,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rule {
    /// A shard refuses a command that was planned for another slot epoch. Without it, it checks only the keys.
    CheckSlotEpoch,
    /// A command without keys is planned again for all shards, not only for those that refused it.
    ReplanForAllShards,
    /// Refused commands are planned again in order, one run at a time.
    ReplanInOrder,
    /// A run under a newer map waits for all earlier runs.
    NewerMapWaits,
    /// Only an explicit refusal allows planning a command again.
    ReplanOnlyIfRefused,
    /// A retired shard keeps answering until routers can no longer be retrying.
    KeepRetired,

    /// No message is posted from or to a fenced shard.
    Fence,
    /// A migration is committed only after every shard has reported that it is drained.
    Drain,
    /// A shard is not drained before it has the map with the fence.
    DrainNeedsMap,
    /// Every shard is asked again after all senders, because a message is acknowledged while it is still queued.
    AskTwice,
    /// A shard outside the migration is not drained while it has queued a message from a fenced one.
    DrainThirdShards,
    /// A commit names its migration, so that of a deposed driver cannot count for a later attempt.
    CommitById,
    IgnoreOlderMap,
    /// A sender compares the slot epochs of a transaction's receivers with its map.
    CheckReceiverEpoch,
    /// A receiver must own slots. The slot epoch of a removed shard reads as 0, which it may once have been.
    CheckReceiverOwnsSlots,
    /// A dead letter is held behind held ones, even if its stream has become local.
    HoldBehindHeld,
    /// The held dead letters of a group travel with it in the slot image.
    CarryHeldDeadLetters,

    /// Detach and Attach do nothing at a shard whose slot epoch has reached their id.
    IgnoreRepeats,
    /// A committed migration cannot be aborted.
    CommitIsFinal,
    /// Attach raises the target's timestamp to the source's.
    RaiseTime,
    /// Attach raises the target's key version counter to the source's.
    RaiseVersion,
    /// The source's move balance travels in the slot image.
    CarryMoveBalance,

    /// A migration ends only when all members of the target have reported, not a majority.
    EndNeedsAllMembers,
    /// A member reports when it has purged Attach from its log. A snapshot is not enough.
    EndNeedsPurge,
    /// Reports count only for the membership in which they were made.
    EndNeedsSameMembers,
    /// The source's replica stays on a node for as long as the target's replica there may need it.
    KeepSource,
    /// A replica that can no longer get its image counts as damaged.
    RebuildWithoutImage,
    /// The topology tells that it cannot. The source's replica may be gone, or may never learn of the release.
    RebuildByTopology,

    /// Only the process that drew the founder's id starts the group.
    OnlyDrawerFounds,
    /// A founder starts its shard only once.
    FoundOnce,
    /// Shard 0 records only the first founder.
    FirstFounderWins,
    /// A founder that finds itself the only voter after a restart does not campaign.
    NeverResumeAlone,
    /// A new shard that does not settle is dropped.
    DropUnsettled,
}

#[derive(Clone, Copy)]
struct Rules {
    without: Option<Rule>,
}

impl Rules {
    fn has(self, rule: Rule) -> bool {
        self.without != Some(rule)
    }
}

type Step<S> = exhaustive::Step<S, Invariant>;
type Outcome = exhaustive::Outcome<Invariant>;

/// A model, with each rule that it needs and the invariant that is violated without it.
struct Model {
    name: &'static str,
    run: fn(Rules) -> Outcome,
    needs: &'static [(Rule, Invariant)],
}

const MODELS: [Model; 7] = [
    Model {
        name: "a pipeline",
        run: routing::run_pipeline,
        needs: &[
            (Rule::CheckSlotEpoch, Invariant::InOrder),
            (Rule::ReplanInOrder, Invariant::InOrder),
            (Rule::NewerMapWaits, Invariant::InOrder),
            (Rule::ReplanOnlyIfRefused, Invariant::AppliedOnce),
            (Rule::KeepRetired, Invariant::NoError),
        ],
    },
    Model {
        name: "a command without keys",
        run: routing::run_keyless,
        needs: &[
            (Rule::CheckSlotEpoch, Invariant::CoversAllSlots),
            (Rule::ReplanForAllShards, Invariant::CoversAllSlots),
        ],
    },
    Model {
        name: "transactions",
        run: fence::run_transactions,
        needs: &[
            (Rule::Fence, Invariant::AppliedAtOwner),
            (Rule::Drain, Invariant::AppliedAtOwner),
            (Rule::DrainNeedsMap, Invariant::AppliedAtOwner),
            (Rule::AskTwice, Invariant::AppliedAtOwner),
            (Rule::DrainThirdShards, Invariant::InOrder),
            (Rule::CommitById, Invariant::AppliedAtOwner),
            (Rule::IgnoreOlderMap, Invariant::AppliedAtOwner),
            (Rule::CheckReceiverEpoch, Invariant::AppliedAtOwner),
            (Rule::CheckReceiverOwnsSlots, Invariant::InOrder),
        ],
    },
    Model {
        name: "dead letters",
        run: fence::run_dead_letters,
        needs: &[
            (Rule::Fence, Invariant::AppliedAtOwner),
            (Rule::HoldBehindHeld, Invariant::InOrder),
            (Rule::CarryHeldDeadLetters, Invariant::InOrder),
        ],
    },
    Model {
        name: "the handover",
        run: handover::run,
        needs: &[
            (Rule::IgnoreRepeats, Invariant::OneOwner),
            (Rule::CommitIsFinal, Invariant::Finishes),
            (Rule::RaiseTime, Invariant::TimeAdvances),
            (Rule::RaiseVersion, Invariant::VersionsAdvance),
            (Rule::CarryMoveBalance, Invariant::MovesBalance),
        ],
    },
    Model {
        name: "replicas",
        run: replicas::run,
        needs: &[
            (Rule::EndNeedsAllMembers, Invariant::NoFalseAlarm),
            (Rule::EndNeedsPurge, Invariant::NoFalseAlarm),
            (Rule::EndNeedsSameMembers, Invariant::NoFalseAlarm),
            (Rule::KeepSource, Invariant::Finishes),
            (Rule::RebuildWithoutImage, Invariant::Finishes),
            (Rule::RebuildByTopology, Invariant::Finishes),
        ],
    },
    Model {
        name: "a new shard",
        run: founding::run,
        needs: &[
            (Rule::OnlyDrawerFounds, Invariant::OneGroup),
            (Rule::FoundOnce, Invariant::OneGroup),
            (Rule::FirstFounderWins, Invariant::OneGroup),
            (Rule::NeverResumeAlone, Invariant::OneGroup),
            (Rule::DropUnsettled, Invariant::Finishes),
        ],
    },
];

/// All of them are quick.
pub fn searches() -> Vec<Check> {
    let mut checks = Vec::new();
    for Model { name, run, needs } in MODELS {
        for (without, breaks) in [None].into_iter().chain(needs.iter().copied().map(Some)).map(Option::unzip)
        {
            let rules = without.map_or("all rules".to_owned(), |rule| format!("without {rule:?}"));
            checks.push(Check::new(format!("resharding, {rules}, {name}"), breaks, move || {
                run(Rules { without })
            }));
        }
    }
    checks
}
