//! Reads dead letters and changes policies on behalf of a user, for the pages and the JSON routes alike.

use std::collections::BTreeSet;

use rivermark_inspect::policy::{
    DEAD_LETTERS_MAX, DeadLetterAction, DeadLetters, DeadLettersRequest, PolicyChange, PolicyChangeResult,
    PolicyReport, PolicyTarget, Removal, RemovalRequest, TrialRequest, TrialWarning,
};
use rivermark_inspect::question::{DeadLettersInStream, PolicyRequest};
use rivermark_inspect::{Failure, Id, Text};

use crate::backend::User;

/// The dead letters of the group that `report` is about.
pub async fn letters(
    user: &dyn User,
    report: &PolicyReport,
    request: DeadLettersRequest,
) -> Result<DeadLetters, Failure> {
    let (streams, streams_left_out) = permitted(user, "xrange", report)?;
    let origins = report.groups.first().map(|row| row.origins.clone()).unwrap_or_default();
    let request = DeadLettersRequest { origins, ..request };
    let mut pages = Vec::new();
    for stream in streams {
        pages.push(
            match user.ask(DeadLettersInStream { stream: stream.clone(), request: request.clone() }).await {
                // The first dead letter creates the stream.
                Err(Failure::Missing(_)) => DeadLetters { now: report.now, stream, ..DeadLetters::default() },
                found => found?,
            },
        );
    }
    Ok(DeadLetters { streams_left_out, ..DeadLetters::merge(pages, &request) })
}

/// The group's dead-letter streams on which the user may run a command, and the others. The current one must be permitted.
fn permitted(
    user: &dyn User,
    command: &str,
    report: &PolicyReport,
) -> Result<(Vec<Text>, Vec<Text>), Failure> {
    let streams = report.dead_letter_streams()?;
    let may = |stream: &Text| user.may(command, report.db, &stream.0);
    match streams.last().filter(|current| !may(current)) {
        Some(current) => Err(Failure::may_not_run_on(command, current)),
        None => Ok(streams.into_iter().partition(may)),
    }
}

/// Restricts a request to some ids.
pub fn only(ids: &[Id], request: DeadLettersRequest) -> DeadLettersRequest {
    let ids: Vec<Id> = ids.iter().copied().collect::<BTreeSet<_>>().into_iter().collect();
    DeadLettersRequest { from: ids.first().copied(), limit: DEAD_LETTERS_MAX, ids, ..request }
}

/// Ids that are no dead letters of the group are left alone, because XDEL would delete any entry.
async fn of_chosen(
    user: &dyn User,
    report: &PolicyReport,
    target: &PolicyTarget,
    action: DeadLetterAction,
    ids: &[Id],
) -> Result<Vec<Vec<Text>>, Failure> {
    let request = DeadLettersRequest { fields_max: Some(0), ..DeadLettersRequest::of(target.clone()) };
    let found = letters(user, report, only(ids, request)).await?.letters;
    let command = if action == DeadLetterAction::Redrive { "xgroup|redrive" } else { "xdel" };
    match found.iter().find(|letter| !user.may(command, report.db, &letter.stream.0)) {
        Some(letter) => Err(Failure::may_not_run_on(command, &letter.stream)),
        None => Ok(action.commands(target, &found)),
    }
}

pub async fn removal(user: &dyn User, change: &PolicyChange) -> Result<Removal, Failure> {
    let Some(request) = RemovalRequest::of(change) else { return Ok(Removal::default()) };
    match user.ask(request).await {
        Err(Failure::Missing(_)) => Ok(Removal::default()),
        found => found,
    }
}

pub async fn trial(user: &dyn User, request: Option<TrialRequest>) -> Result<Vec<TrialWarning>, Failure> {
    let Some(request) = request else { return Ok(Vec::new()) };
    match user.ask(request).await {
        Err(Failure::Missing(_)) => Ok(Vec::new()),
        tried => tried,
    }
}

/// The commands of a change. All of them are checked first, so that a refusal leaves no group without its policy.
pub async fn commands(user: &dyn User, change: &PolicyChange) -> Result<Vec<Vec<Text>>, Failure> {
    let current = match change.target() {
        None => None,
        Some(target) => match user.ask(PolicyRequest::of(target.clone())).await {
            Err(Failure::Missing(_)) if matches!(change, PolicyChange::Set { create: Some(_), .. }) => None,
            report => Some(report?),
        },
    };
    let mut commands = match (change, &current) {
        (PolicyChange::Chosen { target, action, ids }, Some(report)) => {
            of_chosen(user, report, target, *action, ids).await?
        }
        _ => change.commands(current.as_ref())?,
    };
    for command in &commands {
        user.check(db(change), command)?;
    }
    // A redrive deletes dead letters, from a stream that the command does not name.
    if let (PolicyChange::Redrive { .. }, Some(report)) = (change, &current)
        && let (mut streams, forbidden) = permitted(user, "xgroup|redrive", report)?
        && !forbidden.is_empty()
    {
        commands[0].extend([Text::of("FROM")].into_iter().chain(streams.pop()));
    }
    Ok(commands)
}

pub async fn apply(user: &dyn User, change: &PolicyChange) -> Result<PolicyChangeResult, Failure> {
    let commands = commands(user, change).await?;
    let mut count = 0;
    for command in &commands {
        count += user.run(db(change), command).await?.count();
    }
    let (redriven, discarded) = match change {
        PolicyChange::RemoveDefault { pattern } if count == 0 => return Err(no_default(pattern)),
        PolicyChange::Chosen { action: DeadLetterAction::Discard, .. } => (None, Some(count)),
        PolicyChange::Chosen { .. } | PolicyChange::Redrive { .. } => (Some(count), None),
        _ => (None, None),
    };
    Ok(PolicyChangeResult { commands, redriven, discarded })
}

pub fn db(change: &PolicyChange) -> u8 {
    change.target().map_or(0, |target| target.db)
}

pub fn no_default(pattern: &Text) -> Failure {
    Failure::Missing(format!("there is no default policy for the pattern `{pattern}`"))
}
