//! ACL's subcommands.

use std::fmt;

use bytes::Bytes;

use crate::resp::Request;

/// A command for users. WHOAMI concerns the connection ([`super::ConnectionCommand::WhoAmI`]). CAT and HELP
/// depend on no state, so the grammar already returns their reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AclCommand {
    /// Replies `+OK`.
    SetUser(UserChange),
    /// Replies with the number of users that existed.
    DeleteUsers(Vec<Bytes>),
    /// Replies with the user's definition as a map, or null.
    GetUser(Bytes),
    /// Replies with one line of rules per user.
    List,
    /// Replies with the names of all users.
    Users,
    /// Replies `+OK`, or the reason why the user may not run the request.
    DryRun {
        user: Bytes,
        request: Request,
    },
    /// ACL LOG: the latest entries, up to this number.
    Log(usize),
    LogReset,
    /// ACL GENPASS, with this number of bits.
    GeneratePassword(u32),
}

/// ACL SETUSER's arguments. `Debug` does not show the rules, because they may contain passwords.
#[derive(Clone, PartialEq, Eq)]
pub struct UserChange {
    pub name: Bytes,
    /// The rules as the client sent them.
    pub rules: Vec<Bytes>,
}

impl fmt::Debug for UserChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UserChange").field("name", &self.name).finish_non_exhaustive()
    }
}
