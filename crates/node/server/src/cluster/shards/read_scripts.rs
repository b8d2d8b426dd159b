//! Sends a read-only script as a query, or through the log if its leader cannot answer it otherwise.

use std::collections::BTreeSet;

use bytes::Bytes;
use parking_lot::RwLock;
use rivermark_commands::command::ScriptCall;
use rivermark_commands::{Command, Outcome, Query, Rejection};
use rivermark_protocol::ReplyError;
use rivermark_types::versions;

use super::Shards;

/// All are forgotten beyond this number, which costs each of them one more query.
const LOGGED_SCRIPTS_MAX: usize = 1024;

/// The read-only scripts that have called TIME or published, by their hashes and functions. They are likely to do so again.
#[derive(Default)]
pub(super) struct LoggedScripts(RwLock<BTreeSet<(Bytes, Option<Bytes>)>>);

impl Shards {
    pub fn is_read(&self, call: &ScriptCall) -> bool {
        call.is_read_only
            && self.version() >= versions::READ_SCRIPTS
            && !self.logged_scripts.0.read().contains(&(call.script.hash.clone(), call.function.clone()))
    }

    /// # Errors
    /// The keys are on several shards, or the shard could not be reached in time.
    pub async fn run_script(&self, call: Box<ScriptCall>) -> Result<Outcome, ReplyError> {
        if self.is_read(&call) {
            match self.query(Query::Script(call.clone())).await? {
                Outcome::Rejected(Rejection::Postponed) => self.remember_as_logged(&call),
                Outcome::Rejected(rejection) if rejection.needs_log() => {}
                outcome => return Ok(outcome),
            }
        }
        self.propose(Command::Script(call)).await
    }

    fn remember_as_logged(&self, call: &ScriptCall) {
        let mut logged = self.logged_scripts.0.write();
        if logged.len() >= LOGGED_SCRIPTS_MAX {
            logged.clear();
        }
        // They may be slices of a connection's buffer.
        logged.insert((
            Bytes::copy_from_slice(&call.script.hash),
            call.function.as_deref().map(Bytes::copy_from_slice),
        ));
    }
}
