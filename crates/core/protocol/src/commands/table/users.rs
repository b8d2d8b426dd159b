//! Commands for users.

use super::super::spec::{Audit, CommandFlags, CommandGroup, CommandSpec, Parse};
use crate::commands::admin::acl;

const ANYTIME: CommandFlags = CommandFlags::LOADING.with(CommandFlags::STALE);
const NO_SCRIPT: CommandFlags = ANYTIME.with(CommandFlags::NOSCRIPT);
const ADMIN_ONLY: CommandFlags = NO_SCRIPT.with(CommandFlags::ADMIN);

const fn row(name: &'static str, arity: i32, flags: CommandFlags, parse: Parse) -> CommandSpec {
    CommandSpec::new(name, arity, CommandGroup::Server, parse).flags(flags)
}

pub(super) const COMMANDS: &[CommandSpec] =
    &[CommandSpec::new("acl", -2, CommandGroup::Server, super::super::container)
        .doc("6.0.0", "Depends on the subcommand", "Manages users.")
        .subcommands(ACL)];

const ACL: &[CommandSpec] = &[
    row("acl|cat", -2, NO_SCRIPT, acl::categories).doc(
        "6.0.0",
        "O(N) for N commands",
        "Returns the categories of commands, or the commands of a category.",
    ),
    row("acl|deluser", -3, ADMIN_ONLY, acl::delete_users).doc(
        "6.0.0",
        "O(1) for each user",
        "Deletes users and ends their connections.",
    ),
    row("acl|dryrun", -4, ADMIN_ONLY, acl::dry_run).audit(Audit::Never).doc(
        "7.0.0",
        "O(1)",
        "Returns whether a user may run a command, without running it.",
    ),
    row("acl|genpass", -2, NO_SCRIPT, acl::generate_password).doc(
        "6.0.0",
        "O(1)",
        "Returns a random password.",
    ),
    row("acl|getuser", 3, ADMIN_ONLY, acl::get_user).audit(Audit::Never).doc(
        "6.0.0",
        "O(N) for N rules of the user",
        "Returns the permissions of a user and the hashes of its passwords.",
    ),
    row("acl|help", 2, ANYTIME, acl::help).doc("6.0.0", "O(1)", "Lists the subcommands."),
    row("acl|list", 2, ADMIN_ONLY, acl::list).audit(Audit::Never).doc(
        "6.0.0",
        "O(N) for N users",
        "Returns all users, each with the rules that define it.",
    ),
    row("acl|load", 2, ADMIN_ONLY, acl::no_file).doc(
        "6.0.0",
        "O(1)",
        "Refused: users are stored by the cluster, not in a file.",
    ),
    row("acl|log", -2, ADMIN_ONLY, acl::log).audit(Audit::With("RESET")).doc(
        "6.0.0",
        "O(N) for N entries returned",
        "Returns what this node refused and to whom, or clears that list.",
    ),
    row("acl|save", 2, ADMIN_ONLY, acl::no_file).doc(
        "6.0.0",
        "O(1)",
        "Refused: users are stored by the cluster, not in a file.",
    ),
    row("acl|setuser", -3, ADMIN_ONLY, acl::set_user).doc(
        "6.0.0",
        "O(N) for N rules",
        "Creates or changes a user.",
    ),
    row("acl|users", 2, ADMIN_ONLY, acl::users).audit(Audit::Never).doc(
        "6.0.0",
        "O(N) for N users",
        "Returns the names of all users.",
    ),
    row("acl|whoami", 2, NO_SCRIPT, acl::who_am_i).doc(
        "6.0.0",
        "O(1)",
        "Returns the name of the user that the connection is logged in as.",
    ),
];
