//! Named logins, with which tools use the RPC port without the cluster secret.

use std::fmt;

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
