//! Named logins, with which tools use the RPC port without the cluster secret.

use std::fmt;

use crate::archive::ArchiveChange;
use crate::command::Command;

pub const LOGINS_MAX: usize = 256;
pub const LOGIN_NAME_BYTES_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginRole {
    Backup,
    Operator,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedLogin {
    pub name: String,
    pub role: LoginRole,
    /// The password is its private key. So a login that reads the topology, as every backup does, cannot act as another one.
    pub public_key: Vec<u8>,
}

impl LoginRole {
    pub fn may_propose(self, command: &Command) -> bool {
        let is_of_role = match self {
            Self::Backup => matches!(
                command,
                Command::RecordBackup(_)
                    | Command::Archive(ArchiveChange::Forget | ArchiveChange::AcknowledgeLoss)
            ),
            Self::Operator => matches!(
                command,
                Command::AddNode(_)
                    | Command::SetNodeState { .. }
                    | Command::SetReplicas { .. }
                    | Command::SetGoal(_)
                    | Command::RequestGoal(_)
                    | Command::RaiseVersion { .. }
                    | Command::ResetTime(_)
            ),
        };
        is_of_role || command.is_noop()
    }
}

impl fmt::Display for LoginRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Backup => "backup",
            Self::Operator => "operator",
        })
    }
}

pub fn is_valid_name(name: &str) -> bool {
    (1..=LOGIN_NAME_BYTES_MAX).contains(&name.len())
        && !name.contains(|it: char| it.is_whitespace() || it.is_control())
}

#[cfg(test)]
mod tests {
    use rivermark_types::{ShardId, UnixMillis};

    use super::*;

    #[test]
    fn a_role_proposes_only_its_own_commands_and_never_a_login() {
        let login = NamedLogin { name: "own".into(), role: LoginRole::Operator, public_key: vec![1] };
        for (command, expected) in [
            (Command::noop(), [true, true]),
            (Command::Archive(ArchiveChange::Forget), [true, false]),
            (Command::ResetTime(UnixMillis::new(1)), [false, true]),
            (Command::SetLogin(login), [false, false]),
            (Command::RemoveLogin("other".into()), [false, false]),
            (Command::RemoveUsers(Default::default()), [false, false]),
            (Command::RemoveShard(ShardId::new(1)), [false, false]),
            (Command::BeginRestore(1), [false, false]),
        ] {
            let allowed = [LoginRole::Backup, LoginRole::Operator].map(|role| role.may_propose(&command));
            assert_eq!(allowed, expected, "{command:?}");
        }
    }
}
