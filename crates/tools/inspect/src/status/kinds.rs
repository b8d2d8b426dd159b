//! The kinds of findings and hints. `docs/reference/findings.md` is generated from this list, so links are relative to that page.
//!
//! The kinds for refused clients are not here, because each cause of a refusal has one.

/// What a kind means for the cluster's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// The cluster is degraded or down while it lasts.
    Finding,
    /// It is advice, or about a client's own mistake or limit.
    Hint,
}

pub struct KindDescription {
    pub kind: Kind,
    /// The table of the manual that has it.
    pub topic: &'static str,
    pub severity: Severity,
    pub meaning: &'static str,
}

macro_rules! kinds {
    ($($topic:ident { $($variant:ident($name:literal, $severity:ident, $meaning:literal),)* })*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Kind {
            $($($variant,)*)*
        }

        impl Kind {
            pub const DESCRIPTIONS: &[KindDescription] = &[
                $($(KindDescription { kind: Self::$variant, topic: stringify!($topic), severity: Severity::$severity, meaning: $meaning },)*)*
            ];

            /// For programs.
            pub const fn name(self) -> &'static str {
                match self { $($(Self::$variant => $name,)*)* }
            }
        }
    };
}

kinds! {
    Replicas {
        NodeUnreachable("node-unreachable", Finding,
            "A node is down or cut off. Its replicas are [rebuilt](../operating/scaling.md#dead-nodes) elsewhere after a while"),
        NoLeader("no-leader", Finding,
            "A shard has no leader, so the cluster is down. See [recovery](../operating/recovery.md#when-a-majority-of-disks-is-lost)"),
        NodeStopping("node-stopping", Finding, "A node is shutting down"),
        Drained("drained", Finding, "A node was drained, and holds no replicas until `rivermark cluster undrain`"),
        Detour("detour", Finding, "A node reaches another one only through a relay"),
        Disconnected("disconnected", Finding,
            "Two nodes that share a shard [are not connected](../operating/monitoring.md#what-healthy-means)"),
        NotJoined("not-joined", Finding, "Only in `rivermark doctor`: the queried node has not joined its cluster"),
        ClusterConflict("cluster-conflict", Finding, "[Two clusters have formed](../operating/recovery.md#two-clusters-have-formed)"),
        ReplicaFailing("replica-failing", Finding, "A replica has stopped, or is being repaired"),
        ReplicaMissing("replica-missing", Finding, "A node does not run a replica that it should have"),
        ReplicaFilling("replica-filling", Finding, "A new replica is still catching up"),
        ReplicaBehind("replica-behind", Finding, "A replica is behind its leader"),
        ReplicaNotFollowing("replica-not-following", Finding,
            "A replica [does not follow](../operating/monitoring.md#what-healthy-means) its shard's leader"),
        MembershipChanging("membership-changing", Finding, "A shard is changing its members"),
        ReplicasMissing("replicas-missing", Finding, "A shard has too few replicas"),
        ReplicasUnverified("replicas-unverified", Finding,
            "A replica is kept, because the others [could not be verified](../operating/recovery.md#before-a-replica-is-deleted)"),
        SnapshotTooLarge("snapshot-too-large", Finding, "A replica cannot catch up, because its disk has no room for the leader's snapshot"),
        RetiredShardDown("retired-shard-down", Finding, "A retired shard has lost its majority, and backups and resharding wait for it"),
        GoalBlocked("goal-blocked", Finding,
            "A [change of the cluster's layout](../operating/scaling.md#progress) has made no progress for ten minutes"),
        ZoneHasMajority("zone-has-majority", Finding, "The loss of one zone would stop a shard"),
        Versions("versions", Finding, "Nodes run different releases. Go on with the [upgrade](../operating/upgrading.md#upgrading)"),
        UpgradeUnfinished("upgrade-unfinished", Hint,
            "The cluster still has the version of an earlier release, until `rivermark cluster finish-upgrade`"),
        FewReplicas("few-replicas", Hint, "The shards have fewer replicas than the nodes would allow"),
        ZoneMissing("zone-missing", Hint, "A node has no `zone`, so replicas are not spread over the zones"),
        SingleZone("single-zone", Hint, "All nodes are in one zone"),
        PassedOver("passed-over", Hint,
            "A node [keeps failing](failure-handling.md#a-node-that-keeps-failing), and leads no shard for a while"),
        GoalFileRefused("goal-file-refused", Hint,
            "The cluster has refused the [number of nodes](../operating/scaling.md#changing-the-number-of-nodes) that a file asks for"),
        GoalFilesDiffer("goal-files-differ", Hint,
            "The nodes' [goal files](../operating/scaling.md#changing-the-number-of-nodes) differ, so the cluster applies no edit"),
    }
    Data {
        WritesLost("writes-lost", Finding,
            "A shard has [lost acknowledged writes](../operating/recovery.md#lost-writes), which a node has saved in a file"),
        HistoryDamaged("history-damaged", Finding, "A replica has [damaged history](../operating/recovery.md#damaged-history)"),
        ReplicasDiffer("replicas-differ", Finding,
            "Only in `rivermark doctor`: the replicas of a shard [have different data](../operating/recovery.md#a-disk-is-failing)"),
        NotCompared("not-compared", Finding, "Only in `rivermark doctor`: the replicas of a shard could not be compared"),
        NoDigest("no-digest", Finding, "Only in `rivermark doctor`: one replica could not be compared with the others"),
        RestoreUnfinished("restore-unfinished", Finding,
            "A restore is running, or [was interrupted](../operating/backups.md#an-unfinished-restore). A standby also reports that of its source"),
        DeadLettersWaiting("dead-letters-waiting", Finding,
            "[Dead letters](policies.md#dead-letters-and-redrive) cannot be stored, because a group's `DEADLETTER` key is not a \
             stream"),
        Clock("clock", Finding, "A node's clock differs from those of the others"),
        TimeAhead("time-ahead", Finding,
            "A shard's time is ahead, [after the clocks were wrong](../operating/recovery.md#after-the-clocks-were-wrong)"),
        StreamsSuspended("streams-suspended", Hint, "An import has left [streams suspended](import.md#suspended-streams)"),
    }
    Clients {
        Crossslot("crossslot", Hint,
            "Clients have used keys of several shards together. The hint names the command that got `CROSSSLOT`, two of its keys and \
             the remedy"),
        RefusedScripts("refused-scripts", Hint,
            "A leader has refused a script at one of its [limits](../programming/scripts.md#errors-and-limits). The hint names the \
             script"),
        DatabaseLimit("database-limit", Hint, "A database is near or at a [limit](../operating/sharing.md#limits)"),
        UserLimit("user-limit", Hint, "A user is near or at a [limit](../operating/sharing.md#limits)"),
        ScriptCache("script-cache", Hint, "The [cache of scripts](../programming/scripts.md#the-cache-and-functions) is nearly full"),
        KeyspaceNotifications("keyspace-notifications", Hint,
            "A client waits for keyspace notifications, which Rivermark [does not send](../programming/values.md#pubsub)"),
        SentinelNames("sentinel-names", Hint,
            "[Programs for Sentinel](../programming/clients.md#programs-for-sentinel) use several names, which share their keys"),
    }
    Space {
        WritesRefused("writes-refused", Finding,
            "A node is at a limit, so [writes are refused](../operating/capacity.md#refused-writes). If that affects only the node's \
             own clients, the status says `node 2 has reached maxmemory, so it refuses writes from its clients`"),
        PinnedDisk("pinned-disk", Hint,
            "A reader [pins](../operating/capacity.md#when-a-trim-frees-space) a tenth of the disk space that the node uses, or 1 \
             GiB. Less than 16 MiB is ignored"),
        PinnedMemory("pinned-memory", Hint, "The same for memory"),
    }
    Stalls {
        DiskStalled("disk-stalled", Finding,
            "A disk operation has not returned. The node hands over the leadership of all its shards, and its `/readyz` and \
             `/servingz` fail"),
        ReplicaStalled("replica-stalled", Finding, "A follower has applied none of its waiting writes. That node's `/readyz` fails"),
        ShardStalled("shard-stalled", Finding,
            "A leader has applied none of its waiting writes, and no other replica can take over. `/readyz` fails on every node, and \
             `/servingz` on the leader's unless a follower is the cause"),
    }
    Pressure {
        DiskSlow("disk-slow", Finding,
            "Disk writes take at least 50 ms, and at least five times as long as on the other nodes. Other disk operations that are \
             this slow count too, if replicas spend at least 10 % of their time waiting for them"),
        ProcessorSlow("processor-slow", Finding,
            "The node waits at least 50 ms for CPU time, and at least five times as long as the other nodes do. The cause is load, a \
             CPU limit or swapping"),
        MemoryShort("memory-short", Finding, "The machine or container is low on memory. Reaching `maxmemory` does not count"),
        DiskShort("disk-short", Finding,
            "Less than 128 MiB are free. Despite its similar name, the metric `rivermark_disk_short` becomes 1 earlier, when only the \
             [reserve](../operating/capacity.md#disk) is still free"),
    }
    Shards {
        ManyShards("many-shards", Hint,
            "Fewer shards would be faster, because pipelines or transactions often wait for one shard after another. The hint appears \
             only if a single shard could handle the load, meaning that every node already stores all streams and the cluster gets at \
             most 100,000 writes a second"),
        FewShards("few-shards", Hint, "A node stores no streams. `rivermark doctor` also gives it if a leader is CPU-bound while another node leads no shard"),
        ShardSaturated("shard-saturated", Hint,
            "A shard applies writes or runs scripts nearly all the time, and its clients rely on their keys sharing it, or it has no \
             node to spread to"),
        HotSlot("hot-slot", Hint, "A leader is CPU-bound, and over half of its writes go to one slot"),
        OrderedPipelines("ordered-pipelines", Hint,
            "Pipelines with EXPIRE or XTRIM often wait for another shard, which [`pipeline-order \
             relaxed`](../programming/guarantees.md#pipelines) avoids"),
    }
    Credentials {
        Certificate("certificate", Finding,
            "A certificate has expired or cannot be used. See [renewing certificates](../operating/security.md#renewing-certificates)"),
        PasswordsDiffer("passwords-differ", Hint,
            "The nodes and routers have different passwords, or only some have one. The nodes without one refuse `ACL SETUSER \
             default`, because it would remove the other nodes' password. Send the command to a node that has the password"),
        PasswordOverridden("password-overridden", Hint,
            "A node has `requirepass`, but the setting has no effect, because the cluster-wide definition of `default` overrides it, \
             with another password or with none. CONFIG SET `requirepass` and ACL SETUSER `default` both create that definition"),
        PasswordFileUnusable("password-file-unusable", Hint,
            "A node's `requirepass-file` is blank or unreadable. The node keeps its password, but would not start again"),
        PasswordFileSuspicious("password-file-suspicious", Hint,
            "The first line of a password file has white space at an end, or is blank or a comment above another line"),
        SecondPassword("second-password", Hint,
            "Nodes also accept the password in `requirepass-second-file`. Delete that file when the \
             [change](../operating/security.md#the-password-of-default) is done"),
        OpenPort("open-port", Hint,
            "An RPC port needs no credentials, because of `rpc-trusted-network` or `cluster-secret-optional`. Anyone who can reach \
             it can read all data"),
        IgnoredPassword("ignored-password", Hint, "Only in `rivermark doctor`: a node requires no password, although one was configured"),
    }
    Archive {
        ArchiveBehind("archive-behind", Finding,
            "The last point is older than three intervals and than a minute, the files have not been checked for a minute, or the \
             archiver has failed to start. The finding says whether the archiver is not running, or which error the store or the \
             cluster gives it. Once you have fixed that, the archive catches up by itself. Its alert is `RivermarkArchiveBehind`"),
        ArchiveMissing("archive-missing", Finding, "Only with `rivermark doctor --expect-archive`: no archiver is storing points"),
        ArchiveShrunk("archive-shrunk", Finding,
            "Points are lost, other than by `--keep-days`: files were deleted or truncated, or the archiver has found an empty \
             directory because a disk is not mounted. The archiver goes on, and the finding stays until you run `rivermark backup \
             --acknowledge-archive-loss`. Its alert is `RivermarkArchiveShrunk`"),
        ArchiveWarning("archive-warning", Finding,
            "The archiver cannot write a new base, or cannot list, read or delete files. Or its latest point is lost, and it is \
             writing a new base"),
        ArchiveAgedOut("archive-aged-out", Hint,
            "Old chains have moved to cold storage, or something has deleted the oldest ones under `--keep-days off`. A lifecycle \
             rule does that"),
        ArchiveExpected("archive-expected", Hint,
            "The cluster has no archive, but it was restored from one, or promoted from a source that had one"),
    }
    Standby {
        StandbyBehind("standby-behind", Finding,
            "The copy is more than 30 s old, is incomplete, or its age is unknown. Its alert is `RivermarkStandbyBehind`"),
        FollowerGone("follower-gone", Finding, "The follower has not reported for 15 s. Its alert is `RivermarkFollowerGone`"),
        FollowerWarning("follower-warning", Finding,
            "The follower's hourly comparison of all keys has found a difference, which it then repairs"),
        StandbyNotOneInstant("standby-not-one-instant", Finding,
            "The copy was [made key by key](../operating/upgrading.md#a-copy-that-was-made-key-by-key)"),
        PromotionUnfinished("promotion-unfinished", Finding, "`rivermark promote` is running, or was interrupted"),
        Standby("standby", Hint, "The cluster is a standby. The hint names its source and the age of the copy"),
    }
}
