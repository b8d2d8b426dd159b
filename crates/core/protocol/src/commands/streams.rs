//! The table of the stream commands. The grammar of each is in the file named after it.

pub(crate) mod options;
mod xack;
mod xackdel;
mod xadd;
mod xautoclaim;
mod xcfgset;
mod xclaim;
mod xdefault;
mod xdel;
mod xdeldamaged;
mod xdelex;
mod xgroup;
mod ximport;
mod xinfo;
mod xlen;
mod xnack;
mod xpending;
mod xrange;
mod xrangebyscore;
mod xread;
mod xreadgroup;
mod xsetid;
mod xstandby;
mod xtrim;

use super::spec::{AclCategories, Audit, CommandFlags, CommandGroup, CommandSpec, Parse};

const WRITE: CommandFlags = CommandFlags::WRITE;
const READONLY: CommandFlags = CommandFlags::READONLY;
const DENYOOM: CommandFlags = CommandFlags::DENYOOM;
const FAST: CommandFlags = CommandFlags::FAST;
const NONDETERMINISTIC: &[&str] = &["nondeterministic_output"];
const BLOCKING: CommandFlags = CommandFlags::BLOCKING.with(CommandFlags::MOVABLE_KEYS);
const HELP: CommandFlags = CommandFlags::LOADING.with(CommandFlags::STALE);

const ADMIN: CommandFlags = CommandFlags::ADMIN.with(CommandFlags::NO_MULTI);
const OWN: &str = "Rivermark 0.3";
const OWN_0_4: &str = "Rivermark 0.4";
const OWN_0_5: &str = "Rivermark 0.5";
const OWN_0_6: &str = "Rivermark 0.6";
const OWN_0_7: &str = "Rivermark 0.7";

const fn row(name: &'static str, arity: i32, flags: CommandFlags, parse: Parse) -> CommandSpec {
    CommandSpec::new(name, arity, CommandGroup::Stream, parse).flags(flags).also(AclCategories::STREAM)
}

pub(super) const COMMANDS: &[CommandSpec] = &[
    row("xack", -4, WRITE.with(FAST), xack::parse).keys(1, 1, &["RW", "update"]).doc(
        "5.0.0",
        "O(1) for each id",
        "Acknowledges entries, so that they are no longer pending in the group.",
    ),
    row("xackdel", -6, WRITE.with(FAST), xackdel::parse).keys(1, 1, &["RW", "delete"]).doc(
        "8.2.0",
        "O(log N) for each id, where N is the length of the stream",
        "Acknowledges entries and deletes them; an option decides about references from other groups.",
    ),
    row("xadd", -5, WRITE.with(DENYOOM).with(FAST), xadd::parse)
        .keys(1, 1, &["RW", "update"])
        .tips(NONDETERMINISTIC)
        .doc(
            "5.0.0",
            "O(1) to add the entry, O(N) to trim N entries",
            "Adds an entry to a stream, and creates the stream if necessary.",
        ),
    row("xautoclaim", -6, WRITE.with(FAST), xautoclaim::parse)
        .keys(1, 1, &["RW", "delete"])
        .tips(NONDETERMINISTIC)
        .doc(
            "6.2.0",
            "O(1) if COUNT is constant",
            "Claims those pending entries of a group that have been idle for long enough.",
        ),
    row("xcfgset", -2, WRITE.with(FAST), xcfgset::parse)
        .keys(1, 1, &["RW", "update"])
        .audit(Audit::Always)
        .doc(
            "8.6.0",
            "O(1)",
            "Sets the retention of a stream, its delay field, and how it remembers idempotent ids.",
        ),
    row("xclaim", -6, WRITE.with(FAST), xclaim::parse)
        .keys(1, 1, &["RW", "update"])
        .tips(NONDETERMINISTIC)
        .doc(
            "5.0.0",
            "O(log N) for each id, where N is the number of pending entries of the group",
            "Makes a consumer the owner of pending entries, as if they had been delivered to it.",
        ),
    CommandSpec::new("xdefault", -2, CommandGroup::Stream, super::container)
        .doc(OWN, "Depends on the subcommand", "Manages the policies that new streams and groups get.")
        .subcommands(XDEFAULT),
    row("xdel", -3, WRITE.with(FAST), xdel::parse).keys(1, 1, &["RW", "delete"]).doc(
        "5.0.0",
        "O(log N) for each id, where N is the length of the stream",
        "Deletes entries and returns how many of them existed.",
    ),
    row("xdeldamaged", 4, WRITE, xdeldamaged::parse).keys(1, 1, &["RW", "delete"]).audit(Audit::Always).doc(
        OWN_0_4,
        "O(N) for N damaged blocks and their pending entries",
        "Deletes the entries in a range that are damaged on every replica, and returns what is lost.",
    ),
    row("xdelex", -5, WRITE.with(FAST), xdelex::parse).keys(1, 1, &["RW", "delete"]).doc(
        "8.2.0",
        "O(log N) for each id, where N is the length of the stream",
        "Deletes entries and reports on each; an option decides about references from groups.",
    ),
    CommandSpec::new("xgroup", -2, CommandGroup::Stream, super::container)
        .doc("5.0.0", "Depends on the subcommand", "Manages the groups of a stream.")
        .subcommands(XGROUP),
    row("xidmprecord", 5, WRITE.with(FAST), xcfgset::record).keys(1, 1, &["RW", "update"]).doc(
        "8.6.2",
        "O(log N) for N idempotent ids of the producer",
        "Records an idempotent id for an entry that already exists.",
    ),
    CommandSpec::new("ximport", -2, CommandGroup::Stream, super::container)
        .doc(OWN_0_4, "Depends on the subcommand", "Lets `rivermark import` copy a queue.")
        .subcommands(XIMPORT),
    CommandSpec::new("xinfo", -2, CommandGroup::Stream, super::container)
        .doc("5.0.0", "Depends on the subcommand", "Describes streams, groups and consumers.")
        .subcommands(XINFO),
    row("xlen", 2, READONLY.with(FAST), xlen::parse).keys(1, 1, &["RO"]).doc(
        "5.0.0",
        "O(1)",
        "Returns the number of entries in a stream.",
    ),
    row("xnack", -7, WRITE.with(FAST), xnack::parse).keys(1, 1, &["RW", "update"]).doc(
        "8.8.0",
        "O(log N) for each id, where N is the number of pending entries of the group",
        "Releases pending entries to the group, so that any consumer can claim them at once.",
    ),
    row("xpending", -3, READONLY, xpending::parse).keys(1, 1, &["RO", "access"]).tips(NONDETERMINISTIC).doc(
        "5.0.0",
        "O(N) for N pending entries returned or skipped",
        "Describes the pending entries of a group.",
    ),
    row("xrange", -4, READONLY, xrange::parse).keys(1, 1, &["RO", "access"]).doc(
        "5.0.0",
        "O(log N + M) to return M of N entries",
        "Returns the entries with ids in a range.",
    ),
    row("xrangebyscore", -4, READONLY, xrangebyscore::parse).keys(1, 1, &["RO", "access"]).doc(
        "Rivermark 0.1",
        "O(log N + M) to return M of N entries; O(N log N) when a field is used for the first time",
        "Returns the entries in which a field has a number or time within a range, sorted by that field.",
    ),
    row("xread", -4, READONLY.with(BLOCKING), xread::parse).stream_keys(1, &["RO", "access"]).doc(
        "5.0.0",
        "O(log N + M) for each stream, to return M of N entries",
        "Returns the entries after the given ids from one or more streams, and can wait for them.",
    ),
    row("xreadgroup", -7, WRITE.with(BLOCKING), xreadgroup::parse).stream_keys(4, &["RO", "access"]).doc(
        "5.0.0",
        "O(M) for each stream, to return M entries",
        "Delivers new entries to a consumer and can wait for them, or returns its pending entries.",
    ),
    row("xrevrange", -4, READONLY, xrange::parse_reverse).keys(1, 1, &["RO", "access"]).doc(
        "5.0.0",
        "O(log N + M) to return M of N entries",
        "Returns the entries with ids in a range, the newest first.",
    ),
    row("xsetid", -3, WRITE.with(DENYOOM).with(FAST), xsetid::parse).keys(1, 1, &["RW", "update"]).doc(
        "5.0.0",
        "O(1)",
        "Sets the last id of a stream.",
    ),
    CommandSpec::new("xstandby", -2, CommandGroup::Server, super::container)
        .doc(OWN_0_5, "Depends on the subcommand", "Keeps a standby in a second site.")
        .subcommands(XSTANDBY),
    row("xtrim", -4, WRITE, xtrim::parse).keys(1, 1, &["RW", "delete"]).tips(NONDETERMINISTIC).doc(
        "5.0.0",
        "O(N) to remove N entries",
        "Removes the oldest entries of a stream.",
    ),
];

const XDEFAULT: &[CommandSpec] = &[
    row("xdefault|del", 3, ADMIN, xdefault::delete).doc(
        OWN,
        "O(N) for N shards",
        "Removes a default policy.",
    ),
    row("xdefault|help", 2, HELP, xdefault::help).doc(OWN, "O(1)", "Lists the subcommands."),
    row("xdefault|list", 2, ADMIN, xdefault::list).audit(Audit::Never).doc(
        OWN,
        "O(N) for N default policies",
        "Lists the default policies.",
    ),
    row("xdefault|set", -5, ADMIN, xdefault::set).doc(
        OWN,
        "O(N) for N shards",
        "Sets the policies of new streams whose names match a pattern, and of their new groups.",
    ),
];

const XGROUP: &[CommandSpec] = &[
    row("xgroup|create", -5, WRITE.with(DENYOOM), xgroup::create).keys(2, 2, &["RW", "insert"]).doc(
        "5.0.0",
        "O(1)",
        "Creates a group.",
    ),
    row("xgroup|createconsumer", 5, WRITE.with(DENYOOM), xgroup::create_consumer)
        .keys(2, 2, &["RW", "insert"])
        .doc("6.2.0", "O(1)", "Creates a consumer in a group."),
    row("xgroup|delconsumer", 5, WRITE, xgroup::delete_consumer).keys(2, 2, &["RW", "delete"]).doc(
        "5.0.0",
        "O(N) for N pending entries of the consumer",
        "Deletes a consumer of a group and returns how many pending entries it had.",
    ),
    row("xgroup|destroy", 4, WRITE, xgroup::destroy).keys(2, 2, &["RW", "delete"]).doc(
        "5.0.0",
        "O(N) for N pending entries of the group",
        "Deletes a group.",
    ),
    row("xgroup|help", 2, HELP, xgroup::help).doc("5.0.0", "O(1)", "Lists the subcommands."),
    row("xgroup|redrive", -4, WRITE.with(CommandFlags::NO_MULTI), xgroup::redrive)
        .keys(2, 2, &["RW", "update"])
        .doc(OWN, "O(N) for N dead letters", "Sends a group's dead letters back to it."),
    row("xgroup|setid", -5, WRITE, xgroup::set_id).keys(2, 2, &["RW", "update"]).doc(
        "5.0.0",
        "O(1)",
        "Sets the id after which a group continues to read.",
    ),
    row("xgroup|setpolicy", -6, WRITE, xgroup::set_policy)
        .keys(2, 2, &["RW", "update"])
        .audit(Audit::Always)
        .doc(OWN, "O(1)", "Sets how a group redelivers, retries and gives up."),
];

const fn import_row(name: &'static str, arity: i32, flags: CommandFlags, parse: Parse) -> CommandSpec {
    row(name, arity, flags, parse).also(AclCategories::DANGEROUS).keys(2, 2, &["RW", "update"])
}

const XIMPORT: &[CommandSpec] = &[
    import_row("ximport|begin", 3, WRITE.with(DENYOOM), ximport::begin).doc(
        OWN_0_4,
        "O(N) for N groups",
        "Suspends the policies of a stream and its groups for an import.",
    ),
    import_row("ximport|end", 3, WRITE, ximport::end).doc(
        OWN_0_4,
        "O(N) for N groups and pending entries",
        "Resumes the policies of a stream after an import.",
    ),
    row("ximport|help", 2, HELP, ximport::help).doc(OWN_0_4, "O(1)", "Lists the subcommands."),
    import_row("ximport|identity", 4, WRITE.with(CommandFlags::NOSCRIPT), ximport::identity).doc(
        OWN_0_5,
        "O(1)",
        "Gives a stream of a standby the identity of its original.",
    ),
    import_row("ximport|set", -5, WRITE.with(DENYOOM), ximport::set).doc(
        OWN_0_4,
        "O(log N) for N rows",
        "Stores a row of XINFO EXPORT in a stream that is being imported.",
    ),
    import_row("ximport|write", 4, WRITE.with(CommandFlags::NOSCRIPT), ximport::write).doc(
        OWN_0_5,
        "O(1)",
        "Marks a transaction as that of an import.",
    ),
];

/// These are not in `@stream`, which applications have.
const fn standby_row(name: &'static str, arity: i32, flags: CommandFlags, parse: Parse) -> CommandSpec {
    CommandSpec::new(name, arity, CommandGroup::Server, parse)
        .flags(flags.with(CommandFlags::NO_MULTI).with(CommandFlags::NOSCRIPT))
        .also(AclCategories::DANGEROUS)
}

const XSTANDBY: &[CommandSpec] = &[
    standby_row("xstandby|archived", 3, ADMIN, xstandby::archived).audit(Audit::Never).doc(
        OWN_0_7,
        "O(1)",
        "Tells a standby whether its source has an archive.",
    ),
    standby_row("xstandby|changes", -2, READONLY, xstandby::changes).doc(
        OWN_0_5,
        "O(N) for N shards and changes",
        "Lists the keys that have changed since an earlier reply.",
    ),
    standby_row("xstandby|commit", -3, ADMIN, xstandby::commit).audit(Audit::Never).doc(
        OWN_0_6,
        "O(N) for N staged keys",
        "Makes a staged point the copy of a standby.",
    ),
    standby_row("xstandby|follow", 8, ADMIN, xstandby::follow).doc(
        OWN_0_5,
        "O(N) for N shards",
        "Makes the cluster a standby.",
    ),
    CommandSpec::new("xstandby|help", 2, CommandGroup::Server, xstandby::help).flags(HELP).doc(
        OWN_0_5,
        "O(1)",
        "Lists the subcommands.",
    ),
    standby_row("xstandby|info", 2, READONLY, xstandby::info).doc(
        OWN_0_5,
        "O(1)",
        "Describes the cluster's role, and the copy of a standby.",
    ),
    standby_row("xstandby|point", -3, READONLY, xstandby::point).doc(
        OWN_0_6,
        "O(N) for N shards",
        "Keeps the state of all shards at one instant.",
    ),
    standby_row("xstandby|promote", -2, ADMIN, xstandby::promote).doc(
        OWN_0_5,
        "O(N) for N suspended streams and their pending entries",
        "Makes a standby accept writes.",
    ),
    standby_row("xstandby|read", -3, READONLY, xstandby::read).doc(
        OWN_0_6,
        "O(N) for N changes or keys",
        "Returns the changes up to a point, or the fingerprints of keys.",
    ),
    standby_row("xstandby|rename", 5, ADMIN, xstandby::rename)
        .keys(2, 3, &["RW", "access", "update"])
        .audit(Audit::Never)
        .doc(OWN_0_5, "O(1); between shards, O(N) for N entries", "Renames a key for a standby's follower."),
    standby_row("xstandby|report", -6, ADMIN, xstandby::report).audit(Audit::Never).doc(
        OWN_0_5,
        "O(1)",
        "Records the progress of a standby's follower.",
    ),
    standby_row("xstandby|stage", 3, ADMIN, xstandby::stage).audit(Audit::Never).doc(
        OWN_0_6,
        "O(N) for N changes",
        "Applies changes that stay hidden until their point is committed.",
    ),
];

const XINFO: &[CommandSpec] = &[
    row("xinfo|consumers", 4, READONLY, xinfo::consumers)
        .keys(2, 2, &["RO", "access"])
        .tips(NONDETERMINISTIC)
        .doc("5.0.0", "O(N) for N consumers", "Describes the consumers of a group."),
    row("xinfo|count", 5, READONLY, xinfo::count).keys(2, 2, &["RO", "access"]).doc(
        OWN_0_5,
        "O(N) for N sections of blocks",
        "Returns the number of entries in a range of ids.",
    ),
    row("xinfo|export", -5, READONLY, ximport::export).keys(2, 2, &["RO", "access"]).doc(
        OWN_0_4,
        "O(log N + M) to return M of N rows",
        "Returns state of a queue that an import cannot copy with other commands.",
    ),
    row("xinfo|groups", 3, READONLY, xinfo::groups).keys(2, 2, &["RO", "access"]).doc(
        "5.0.0",
        "O(N) for N groups",
        "Describes the groups of a stream.",
    ),
    row("xinfo|help", 2, HELP, xinfo::help).doc("5.0.0", "O(1)", "Lists the subcommands."),
    row("xinfo|identity", 3, READONLY, xinfo::identity).keys(2, 2, &["RO", "access"]).doc(
        OWN_0_5,
        "O(1)",
        "Returns the identity of a stream, which RENAME does not change.",
    ),
    row("xinfo|policy", -3, READONLY, xinfo::policy)
        .keys(2, 2, &["RO", "access"])
        .tips(NONDETERMINISTIC)
        .doc(OWN, "O(1)", "Describes what a stream or a group does by itself."),
    row("xinfo|stream", -3, READONLY, xinfo::stream).keys(2, 2, &["RO", "access"]).doc(
        "5.0.0",
        "O(1); with FULL, O(N) for N items returned",
        "Describes a stream.",
    ),
];
