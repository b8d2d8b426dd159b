//! Identifies secret arguments, which the slow log and MONITOR leave out.

use super::spec::CommandSpec;
use crate::resp::Request;

/// Parameters of CONFIG SET whose value is secret.
const SECRET_PARAMETERS: [&[u8]; 4] =
    [b"requirepass", b"masterauth", b"tls-key-file-pass", b"cluster-secret"];

impl CommandSpec {
    /// Whether the argument at `index` is secret, in a request of this command.
    pub fn is_secret(&self, request: &Request, index: usize) -> bool {
        let before = |back: usize| index.checked_sub(back).and_then(|at| request.get(at)).unwrap_or_default();
        match self.name {
            "auth" => index > 0,
            "hello" => [1, 2].into_iter().any(|back| before(back).eq_ignore_ascii_case(b"auth")),
            "config|set" => {
                // Parameter names are at even indexes, starting at 2. Each value follows its name.
                index >= 3
                    && index % 2 == 1
                    && SECRET_PARAMETERS.iter().any(|name| before(1).eq_ignore_ascii_case(name))
            }
            // Names and rules are treated alike, because a rule may contain a password.
            "acl|setuser" => index >= 2,
            _ => false,
        }
    }
}
