//! What can be wrong with a rule of ACL SETUSER.

/// Why a rule was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleFault {
    /// There is no such command or category.
    #[error("Unknown command or category name in ACL")]
    Unknown,
    /// The word is not a rule.
    #[error("Syntax error")]
    Syntax,
    /// A key pattern was added although all keys are allowed.
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. \
         Try 'resetkeys' to start with an empty list of patterns"
    )]
    AfterAllKeys,
    /// A channel pattern was added although all channels are allowed.
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any \
         effect. Try 'resetchannels' to start with an empty list of channels"
    )]
    AfterAllChannels,
    /// The password to remove is not one of the user's.
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    /// The text is not a hash.
    #[error(
        "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
    )]
    BadHash,
    #[error("The provided database ID is out of range")]
    DatabaseOutOfRange,
    /// The rule has a first argument for a subcommand.
    #[error("Allowing first-arg of a subcommand is not supported")]
    FirstArgumentOfSubcommand,
}

/// White space as defined by C's `isspace`, and NUL.
pub(crate) fn has_blanks(text: &[u8]) -> bool {
    text.iter().any(|byte| matches!(byte, b' ' | b'\t'..=b'\r' | 0))
}
