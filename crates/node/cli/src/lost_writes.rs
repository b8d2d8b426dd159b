//! `rivermark lost-writes`: prints a file of dropped log entries as commands that redis-cli reads.
//!
//! Only XADD is printed that way. Other commands name entries by ids that are gone, or would destroy what was written since.
//! Writes to values go to standard error, whole, so that a person can decide which to repeat.

mod values;

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context;
use rivermark_commands::command::{IdempotentId, MissingKey, NewEntryId, Step, Transaction, XAdd};
use rivermark_commands::{Batch, Command, DecodeError};
use rivermark_output::human::utc;
use rivermark_output::shell::quote_for_redis as quote;
use rivermark_output::{printable, say, say_err};
use rivermark_store::DroppedEntries;
use rivermark_types::{DatabaseIndex, SessionId, ShardId, UnixMillis};

/// A command can carry a whole moved stream as an argument.
const DESCRIPTION_CHARS_MAX: usize = 400;

/// # Errors
/// The file cannot be read.
pub(crate) fn print(file: &Path) -> anyhow::Result<()> {
    let bytes = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    let DroppedEntries { shard, entries } = DroppedEntries::decode(file, bytes.into())?;
    let mut script = Script::default();
    let mut seen = BTreeSet::new();
    for (index, payload) in entries {
        let unknown = || format!("cannot decode log entry {index}; use the release that wrote the file");
        if shard == ShardId::METADATA {
            let command = rivermark_cluster::Command::decode(&payload).with_context(unknown)?;
            say_err!(
                "log entry {index}, not printed: {} in the cluster's metadata",
                describe_metadata(&command)
            );
            continue;
        }
        let batch = Batch::decode(&payload).with_context(unknown)?;
        script.stamp = batch.stamp.at;
        for part in &batch.parts {
            for (sequence, command) in (part.first_sequence..).zip(part.iter()) {
                // A router resends a command after a leader change, and the shard applies it once.
                if part.session == SessionId::NONE || seen.insert((part.session, sequence)) {
                    command.and_then(|command| script.push(command)).with_context(unknown)?;
                }
            }
        }
        for line in script.lines.drain(..) {
            say!("{line}");
        }
        for other in script.others.drain(..) {
            say_err!("log entry {index} of {} UTC, not printed: {other}", utc(batch.stamp.at.get()));
        }
    }
    Ok(())
}

#[derive(Default)]
struct Script {
    /// The database that the lines so far have selected.
    database: DatabaseIndex,
    /// The stamp of the current log entry.
    stamp: UnixMillis,
    lines: Vec<String>,
    /// Descriptions of the commands that are left out.
    others: Vec<String>,
}

impl Script {
    fn push(&mut self, mut command: Command) -> Result<(), DecodeError> {
        let mut steps = Vec::new();
        if let Command::XAdd(add) = &command {
            self.push_add(add);
        } else if command.change_transaction(|transaction| steps = std::mem::take(&mut transaction.steps)) {
            // A transaction's steps follow.
        } else if let Command::Evaluated(script) = command {
            steps.extend(script.writes.into_iter().map(Step::Command));
        } else if let Command::Packed(writes) = command {
            return writes.iter().try_for_each(|write| self.push(write?));
        } else if matches!(command, Command::ScriptTime(_) | Command::Publish(_)) {
            // They change no key.
        } else if command.has_script() {
            // No replica applies it, and its router has sent it again.
        } else if let Some(line) = values::line(&command, self.stamp) {
            let database = command.keys().next().map_or(0, |key| key.database().get());
            self.others.push(format!("in database {database}: {line}"));
        } else if let Command::Outbox(step) = &command {
            step.part().map(Transaction::unpack).transpose()?;
            self.others.push(format!("cross-shard: {}", describe(step)));
        } else {
            let keys: String = command.keys().map(|key| format!("{}: ", printable(key.name()))).collect();
            self.others.push(format!("{keys}{}", describe(&command)));
        }
        steps.into_iter().try_for_each(|step| match step {
            Step::Command(command) => self.push(command),
            Step::Query(_) => Ok(()),
        })
    }

    /// Leaves out trimming, which could remove entries that were added since.
    fn push_add(&mut self, add: &XAdd) {
        if std::mem::replace(&mut self.database, add.key.database()) != self.database {
            self.lines.push(format!("SELECT {}", self.database.get()));
        }
        let idempotent =
            |pair: &IdempotentId| format!("IDMP {} {} *", quote(&pair.producer), quote(&pair.id));
        let id = match &add.id {
            NewEntryId::Auto => "*".to_owned(),
            NewEntryId::AutoSequence(ms) => format!("{ms}-*"),
            NewEntryId::Exact(id) => id.to_string(),
            NewEntryId::Idempotent(pair) => idempotent(pair),
            NewEntryId::Loaded(loaded) => idempotent(&loaded.0),
        };
        let pairs = add.fields.iter().map(|(field, value)| format!(" {} {}", quote(field), quote(value)));
        let option = if add.missing_key == MissingKey::Keep { "NOMKSTREAM " } else { "" };
        self.lines.push(format!("XADD {} {option}{id}{}", quote(add.key.name()), pairs.collect::<String>()));
    }
}

fn describe(command: &impl std::fmt::Debug) -> String {
    format!("{command:?}").chars().take(DESCRIPTION_CHARS_MAX).collect()
}

/// Leaves out a user's definition, which has password hashes.
fn describe_metadata(command: &rivermark_cluster::Command) -> String {
    match command {
        rivermark_cluster::Command::SetUser(set) => format!("ACL SETUSER {}", printable(&set.name)),
        other => describe(other),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use rivermark_commands::Fields;
    use rivermark_commands::command::{IdempotentId, MissingKey, OutboxCommand};
    use rivermark_types::StreamKey;

    use super::*;

    fn key(database: u8) -> StreamKey {
        StreamKey::new(DatabaseIndex::new(database).expect("in range"), Bytes::from_static(b"k"))
    }

    fn add(database: u8, id: NewEntryId, value: &[u8]) -> Command {
        let fields = Fields::from_pairs([(&b"f"[..], value)]);
        Command::XAdd(XAdd { key: key(database), missing_key: MissingKey::Create, trim: None, id, fields })
    }

    #[test]
    fn adds_become_lines_for_redis_cli_and_other_commands_are_named() {
        let pair = IdempotentId { producer: Bytes::from_static(b"p"), id: Bytes::from_static(b"7") };
        let steps = vec![Step::Command(add(2, NewEntryId::Idempotent(pair), b"v"))];
        let own = Transaction { watches: Vec::new(), steps };
        let mut script = Script::default();
        for command in [
            add(0, NewEntryId::Auto, b"a \"b\"\n\xff"),
            Command::Delete(vec![key(0)]),
            OutboxCommand::Post { from: ShardId::new(1), own, others: Vec::new() }.into(),
            add(2, NewEntryId::AutoSequence(5), b""),
        ] {
            script.push(command).expect("valid");
        }
        let expected = [
            r#"XADD "k" * "f" "a \"b\"\n\xff""#,
            "SELECT 2",
            r#"XADD "k" IDMP "p" "7" * "f" "v""#,
            r#"XADD "k" 5-* "f" """#,
        ];
        assert_eq!(script.lines, expected);
        assert!(
            matches!(&script.others[..], [only] if only == r#"in database 0: DEL "k""#),
            "{:?}",
            script.others
        );
    }
}
