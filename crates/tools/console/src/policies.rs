//! Reads dead letters and changes policies on behalf of a user, for the pages and the JSON routes alike.

use rivermark_inspect::policy::{
    DeadLetters, DeadLettersRequest, PolicyChange, PolicyChangeResult, PolicyReport,
};
use rivermark_inspect::{Failure, Text};

use crate::backend::{Reply, User};

/// The letters of the group that `report` is about.
pub async fn letters(
    user: &dyn User,
    report: &PolicyReport,
    request: DeadLettersRequest,
) -> Result<DeadLetters, Failure> {
    let stream = report.dead_letter()?;
    if !user.may("xrange", report.db, &stream.0) {
        return Err(Failure::may_not_run_on("xrange", stream));
    }
    match user.dead_letters(stream.clone(), request).await {
        // The first letter creates the stream.
        Err(Failure::Missing(_)) => {
            Ok(DeadLetters { now: report.now, stream: stream.clone(), ..DeadLetters::default() })
        }
        found => found,
    }
}

/// The commands of a change. All of them are checked first, so that a refusal leaves no group without its policy.
pub async fn commands(user: &dyn User, change: &PolicyChange) -> Result<Vec<Vec<Text>>, Failure> {
    let current = match change.target() {
        None => None,
        Some(target) => match user.policy(target.clone(), 0).await {
            Err(Failure::Missing(_)) if matches!(change, PolicyChange::Set { create: Some(_), .. }) => None,
            report => Some(report?),
        },
    };
    let commands = change.commands(current.as_ref())?;
    commands.iter().try_for_each(|command| user.check(db(change), command))?;
    // A redrive deletes letters, from a stream that the command does not name.
    if let (PolicyChange::Redrive { .. }, Some(report)) = (change, &current)
        && !user.may("xgroup|redrive", report.db, &report.dead_letter()?.0)
    {
        return Err(Failure::may_not_run_on("xgroup|redrive", report.dead_letter()?));
    }
    Ok(commands)
}

pub async fn apply(user: &dyn User, change: &PolicyChange) -> Result<PolicyChangeResult, Failure> {
    let (commands, mut last) = (commands(user, change).await?, Reply::Count(0));
    for command in &commands {
        last = user.run(db(change), command).await?;
    }
    let redriven = match (change, last) {
        (PolicyChange::RemoveDefault { pattern }, Reply::Count(0)) => return Err(no_default(pattern)),
        (PolicyChange::Redrive { .. }, Reply::Count(count)) => Some(count),
        _ => None,
    };
    Ok(PolicyChangeResult { commands, redriven })
}

pub fn db(change: &PolicyChange) -> u8 {
    change.target().map_or(0, |target| target.db)
}

pub fn no_default(pattern: &Text) -> Failure {
    Failure::Missing(format!("there is no default policy for the pattern `{pattern}`"))
}
