//! A command, its reply and their times: the unit of the recorded history.

use std::fmt;

use rivermark_resp::Reply as Wire;

use crate::replies::is_refusal;

/// How much of an argument is printed.
const SHOWN_BYTES_MAX: usize = 120;

pub type Words = Vec<Vec<u8>>;

pub fn words(words: &[&str]) -> Words {
    to_words(words)
}

pub fn to_words<A: AsRef<[u8]>>(words: &[A]) -> Words {
    words.iter().map(|word| word.as_ref().to_vec()).collect()
}

#[derive(Clone, Debug)]
pub struct Exchange {
    /// The position in the history.
    pub number: usize,
    pub connection: u64,
    pub command: Words,
    pub invoked_ns: u64,
    /// `u64::MAX` while the client waits.
    pub ended_ns: u64,
    /// The error says why there is no reply.
    pub reply: Result<Wire, String>,
}

impl Exchange {
    /// The reply, unless it is an error.
    pub fn success(&self) -> Option<&Wire> {
        self.reply.as_ref().ok().filter(|reply| !reply.is_error())
    }

    /// The error, if it guarantees that the command was not applied.
    pub fn refusal(&self) -> Option<&str> {
        match &self.reply {
            Ok(Wire::Error(error)) if is_refusal(error) => Some(error),
            _ => None,
        }
    }
}

impl fmt::Display for Exchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ns, connection {}:", self.invoked_ns, self.connection)?;
        for word in &self.command {
            write!(f, " {}", word[..word.len().min(SHOWN_BYTES_MAX)].escape_ascii())?;
        }
        match &self.reply {
            Ok(reply) => write!(f, " => {reply:?} at {} ns", self.ended_ns),
            Err(reason) => write!(f, " => no reply ({reason})"),
        }
    }
}
