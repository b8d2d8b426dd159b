//! `--json` for the commands that report their progress as text, and end with a result.

use std::process::ExitCode;

use clap::Args;
use rivermark_output::{result, say, with_causes};

use crate::inspect::table;
use crate::table::ReportFormat;

#[derive(Clone, Copy, Debug, Args)]
pub struct ResultFormat {
    /// How to print the result. With JSON, all text goes to standard error
    #[arg(long, value_enum, default_value = "table")]
    pub format: ReportFormat,
}

/// Runs a command. With JSON, its result is printed even if it fails.
///
/// # Errors
/// Those of the command, unless the result has them.
pub fn report(
    format: ReportFormat,
    command: impl FnOnce() -> anyhow::Result<ExitCode>,
) -> anyhow::Result<ExitCode> {
    if format == ReportFormat::Table {
        return command();
    }
    let (code, mut fields) = result::collect(|| {
        command().unwrap_or_else(|error| {
            result::fail(&with_causes(&*error));
            ExitCode::FAILURE
        })
    });
    fields.insert("ok".to_owned(), (code == ExitCode::SUCCESS).into());
    fields.entry("error").or_insert(serde_json::Value::Null);
    say!("{}", table::json(&fields)?);
    Ok(code)
}
