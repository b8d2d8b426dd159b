//! Deliberate defects. The simulation must find each of them, otherwise it proves nothing.
//!
//! They cannot be enabled in builds without debug assertions, which includes every release. The compiler removes the
//! checks for them.

use std::sync::atomic::{AtomicU8, Ordering};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[repr(u8)]
pub enum Mutant {
    /// Data counts as durable although it was never synced. The simulated disk does this.
    SkipFsync = 1,
    /// A leader counts a missing response from a follower as an acknowledgement.
    AnswerBeforeCommit,
    /// After a restart, a node remembers the terms in its log, but not a vote that it cast later.
    ForgetVote,
    /// Repeated commands are not recognised, and take effect again.
    DropSessions,
    /// A stream replica adopts the log position of an installed snapshot, but not its state.
    HalfSnapshot,
    /// A replica that starts with an empty log reuses its predecessor's id.
    ReuseReplicaIds,
    /// A replica responds to messages addressed to its predecessor.
    AnswerForOthers,
    /// A leader does not finish a membership change that an earlier leader began.
    LeaveChangesHalfDone,
    /// A replica ignores the ack watermarks that its peers have for it.
    KeepSilent,
    /// Learners never campaign.
    KeepLearnersOut,
    /// A replica's log is removed before the number of its successor is stored.
    RemoveLogFirst,
    /// A damaged replica removes its data without its leader's permission.
    SkipLeave,
    /// A node neither refuses messages of another cluster, nor stops if its directory belongs to one.
    IgnoreCluster,
    /// A cluster bootstraps without waiting for a minority of initial nodes that have not responded.
    FoundByMajority,
    /// The incarnation is not derived from the clock, so an empty directory counts from one again.
    CountStartsFromOne,
    /// A backup leaves out the parts of transactions that are still in an outbox.
    SkipCompletion,
    /// Garbage is collected by the machine in memory rather than by the durable snapshot.
    CollectBeforeSnapshot,
    /// A snapshot is published, and the log purged, although its blobs were not written out.
    PurgeBeforeWriteOut,
    /// A frame is trusted to have the blob that its file's table says.
    SkipFingerprint,
    /// A replica that is filled skips the blobs up to the highest id in its files, rather than up to that of its snapshot.
    ResumeFromOlderSnapshot,
    /// A leader logs commands that need entries which are damaged on every replica.
    LogLostCommands,
    /// A shard serves requests that were planned for another slot epoch.
    IgnoreSlotEpoch,
    /// A connection's later commands do not wait for earlier ones that have to be planned again.
    OvertakeRefused,
    /// A retired shard is removed while routers may still be repeating commands to it.
    RemoveRetiredAtOnce,
    /// A migration is committed without waiting for cross-shard work to drain.
    SkipDrain,
    /// A migration ends before all members of its target have purged the Attach.
    EndBeforePurge,
    /// A replica that cannot get the slot image for an Attach keeps waiting, and is not rebuilt.
    WaitForReleasedImage,
    /// The founder of a new shard starts it again if it finds no log of it.
    FoundShardAgain,
    /// A leader that has work and applies none keeps leading.
    LeadWhileStalled,
    /// A replica that has work and applies none does not say so.
    HideStalls,
    /// A committed log entry waits for entries that are damaged on every replica.
    NeverAmend,
    /// A replica keeps no second copy of the blobs that log entries have read.
    NoReplayCopies,
    /// A replica says that it has the files of a provisional stream without linking them.
    ConfirmBeforeLink,
    /// An erasure leaves the log alone.
    EraseOnlyHistory,
    /// The replicas from before a recovery go on, and the recovered shard takes the next term.
    RecoverWithoutFence,
    /// A recovered shard goes on as if it had lost nothing.
    RecoverWithoutResuming,
    /// An operator's program also calls the nodes that have missed a recovery.
    TrustOldVoters,
    /// No node is ever marked as dead.
    NeverRebuild,
    /// The default order of pipelines is the relaxed one.
    RelaxEveryPipeline,
    /// A follower's vote confirms a read, also if it is for a later leader.
    TrustStaleVote,
    /// A reader with NOACK is woken before the XADD is committed.
    WakeNoackEarly,
    /// A reader that was woken for an XADD gets an empty reply if that XADD leaves no entry.
    TrustEarlyWakeup,
    /// An XREAD shares the query of another one that has been sent already.
    JoinSentRead,
    /// A read that shares a commit with writes goes before the XACKs that were sent ahead of it.
    ReadBeforeAcks,
    /// A pipeline does not notice the XADDs and XACKs inside its transactions.
    IgnoreTransactionSteps,
    /// The XADDs and XACKs of a run share a commit without being a transaction.
    MergeWithoutTransaction,
    /// A blocking read forgets the outcome of the attempt that shared a commit with the writes before it.
    ForgetFirstAttempt,
    /// A blocking XREAD is answered by the local replica although no quorum has confirmed it since the read began.
    ReadUnconfirmedReplica,
    /// A replica answers reads although it has not applied the read index.
    IgnoreReadIndex,
    /// A read shares a request for the read index that has been sent already.
    JoinSentReadIndex,
    /// Subscribers stay connected although they may have missed a message.
    HideMissedMessages,
    /// A router drops ORDERFIELD from XGROUP SETPOLICY.
    IgnoreOrderField,
    /// A pipelined XADD goes before an XACK of its own stream.
    OvertakeOwnAck,
    /// A leader goes by its own clock, whatever the other replicas' clocks say.
    TrustOwnClock,
    /// The time in a response to a heartbeat counts as that of its arrival.
    IgnoreHeartbeatDelay,
    /// Replicas are dropped without verifying those that stay.
    DropUnverified,
    /// A transaction over several shards does not ask its receivers whether their streams are full.
    AdmitFullReceiver,
    /// A pipelined XACK runs although an XADD before it was refused.
    AckBehindRefusal,
    /// A leader runs scripts as if no batch were in flight, and replicas accept their writes at any position.
    AcceptMisplacedScript,
    /// A pop that is sent again is not recognised, and takes another element.
    RepeatResentPop,
    /// The promotion of a standby leaves its streams suspended.
    PromoteWithoutResuming,
    /// A leader sends the messages of a chunk of its log in the reverse order.
    ReverseLoggedMessages,
    /// A replica applies only the first writes of a large script.
    DropPackedWrites,
    /// A leader wakes a plain pop for a push that has not committed.
    WakePopsEarly,
    /// A leader answers a read-only script without the log, although it has called TIME.
    ReadTimeWithoutLog,
    /// A router submits the pops that wake together in any order.
    RaceWokenPops,
    /// A read that expects to block makes no attempt until the leader wakes it.
    SkipDeferredAttempt,
    /// A read that has deferred its first attempt makes it although its client has gone.
    AttemptForGoneClient,
    /// The shards of a source are read one after the other, without a pause.
    TakePointWithoutPause,
    /// A promotion leaves out the writes that were in transit between the source's shards.
    PromoteWithoutCompletion,
    /// A standby's shards show what is staged before its point is committed.
    ShowBeforeCommit,
    /// A follower does not tell its standby that a restore into the source is unfinished.
    HideRestoreOfSource,
    /// An archiver stores the result of a comparison as if it were the changes since its last point.
    ArchiveComparisonAsChanges,
    /// An archiver looks only at the names in a listing.
    IgnoreArchiveSizes,
    /// A restore joins a collection again that it has put back before.
    JoinAgain,
    /// A restore from an archive leaves out the writes that were in transit between shards.
    RestoreWithoutCompletion,
    /// A source does not tell the follower of a standby that it has lost data.
    HideLosses,
    /// A node that has exceeded `maxmemory` does not notice that data is deleted.
    StayOutOfMemory,
    /// Leaders do not tell their shards the limits of databases.
    IgnoreDatabaseLimits,
    /// A connection stops reading from a client that reads only after its last write.
    WaitForSendingClient,
    /// The replies of slow readers stay in memory, and hold up the large replies of others.
    KeepSlowReplies,
    /// A pop is sent after an outage although its client has closed the connection.
    PopForGoneClient,
    /// A leader keeps its shard although the others cannot forward to it.
    LeadWhileUnreachable,
    /// A leader keeps its shard although its log does not reach followers with idle disks.
    LeadWithoutCommits,
    /// A node that has failed repeatedly is passed over no longer than after its first failure.
    ForgetFailures,
    /// Refusals and long waits of clients are no findings.
    HideUnservedClients,
    /// A node that needs memory, disk space or an erasure revokes no clone.
    RevokeNoClone,
    /// A backup of a standby has the keys that its shards show, whichever point they are from.
    BackUpVisibleKeys,
    /// A follower that goes on with a later point does not compare what it has staged.
    ResumeWithoutStaged,
    /// The election timeout stays the same however many elections fail.
    SkipElectionBackoff,
}

static ON: AtomicU8 = AtomicU8::new(0);

/// Permanently enables a mutant for all nodes in this process. Does nothing in builds without debug assertions.
pub fn switch_on(mutant: Mutant) {
    ON.store(mutant as u8, Ordering::Relaxed);
}

pub fn is_on(mutant: Mutant) -> bool {
    cfg!(debug_assertions) && ON.load(Ordering::Relaxed) == mutant as u8
}
