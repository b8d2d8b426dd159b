//! The result of a long command, for `--json`. The command records each field where it prints that fact, so a command that fails halfway
//! still reports what it has done. `docs/reference/results.md` lists the fields.

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use serde_json::json;
use serde_json::{Map, Value};

type Fields = Map<String, Value>;

/// `None` unless a result is wanted.
static FIELDS: Mutex<Option<Fields>> = Mutex::new(None);

fn fields() -> MutexGuard<'static, Option<Fields>> {
    FIELDS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a command with its text on stderr, and returns the fields that it has recorded.
pub fn collect<T>(command: impl FnOnce() -> T) -> (T, Fields) {
    *fields() = Some(Fields::new());
    let returned = command();
    (returned, fields().take().unwrap_or_default())
}

pub fn is_wanted() -> bool {
    fields().is_some()
}

/// Adds the fields of an object to the result, if one is wanted.
pub fn record(object: Value) {
    if let (Some(fields), Value::Object(more)) = (&mut *fields(), object) {
        fields.extend(more);
    }
}

/// Prints the error that ends a command, and records it.
pub fn fail(message: &str) {
    crate::write_stderr(format_args!("rivermark: {message}\n"));
    record(json!({ "error": crate::without_secrets(message.to_owned()) }));
}
