//! Asks before a destructive change, if a person is there.

use std::io::{IsTerminal, Write, stderr, stdin};

use rivermark_output::say_err;

/// A script gets only the warning.
pub fn ask(warning: &str, is_given: bool) -> anyhow::Result<()> {
    say_err!("rivermark: warning: {warning}");
    if is_given || !stdin().is_terminal() || !stderr().is_terminal() {
        return Ok(());
    }
    write!(stderr(), "Continue? [y/N] ")?;
    let mut answer = String::new();
    stdin().read_line(&mut answer)?;
    anyhow::ensure!(
        matches!(&*answer.trim().to_lowercase(), "y" | "yes"),
        "nothing was changed: answer y, or add --yes"
    );
    Ok(())
}
