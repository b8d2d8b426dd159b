//! Commands and options that a restore prints for a person to paste.

use std::collections::BTreeSet;
use std::ffi::OsStr;

use clap::ValueEnum;
use rivermark_output::shell::quote;
use rivermark_types::limits::DATABASES;
use rivermark_types::{DatabaseIndex, UnixMillis};

use crate::archive::{Databases, exact};
use crate::arguments::RestoreArguments;

/// The command that repeats a merge. `databases` are those that it has selected, and `time` is that of its backup or point.
///
/// It has `--again` only after a dry run. Any other run has put those keys back, or has made the cluster forget that it once did.
pub(super) fn merge_command(arguments: &RestoreArguments, databases: Databases, time: UnixMillis) -> String {
    let mut words = vec!["rivermark restore".to_owned()];
    words.extend(arguments.files.iter().map(quote));
    let mut option = |name: &str, value: &OsStr| words.push(with_value(name, value));
    if let Some(archive) = &arguments.archive {
        option("--archive", archive.as_ref());
        // The latest point changes, and so may the latest flush.
        option("--at", exact(time).as_ref());
    }
    if databases != Databases::ALL {
        for database in (0..DATABASES).filter_map(DatabaseIndex::new).filter(|it| databases.contains(*it)) {
            option("--db", database.get().to_string().as_ref());
        }
    }
    for pattern in &arguments.patterns {
        option("--match", pattern);
    }
    if let Some(prefix) = &arguments.into {
        option("--into", prefix);
    }
    for (name, value) in arguments.cluster.connection.options() {
        option(name, value);
    }
    for kind in &arguments.accept {
        option("--accept", kind.name().as_ref());
    }
    if let Some(choice) = arguments.groups.and_then(|choice| choice.to_possible_value()) {
        option("--groups", choice.get_name().as_ref());
    }
    for (flag, is_set) in [
        ("--no-retention", arguments.no_retention),
        ("--merge", true),
        ("--join", arguments.join),
        ("--again", arguments.again && arguments.dry_run),
    ] {
        if is_set {
            words.push(flag.to_owned());
        }
    }
    words.join(" ")
}

/// The options that select the keys which match these patterns in these databases.
pub(super) fn selecting(databases: &BTreeSet<DatabaseIndex>, patterns: &BTreeSet<String>) -> String {
    let databases = databases.iter().map(|database| format!("--db {}", database.get()));
    Vec::from_iter(databases.chain(patterns.iter().map(|pattern| with_value("--match", pattern.as_ref()))))
        .join(" ")
}

/// A value that begins with a hyphen would be taken for an option if it were a word of its own.
pub(super) fn with_value(option: &str, value: &OsStr) -> String {
    let separator = if value.as_encoded_bytes().starts_with(b"-") { '=' } else { ' ' };
    format!("{option}{separator}{}", quote(value))
}
