//! `rivermark policy` and `rivermark dead-letters`: they use a node's JSON routes.

mod arguments;
mod consent;
mod dead_letters;
mod report;

use std::process::ExitCode;

use rivermark_inspect::policy::{
    Creation, DefaultPolicies, GroupPolicyRow, PolicyChange, PolicyChangeResult, PolicyReport, PolicyTarget,
    TrialRequest,
};
use rivermark_output::{say, say_err};

pub use self::arguments::{
    Access, DEAD_LETTERS_EXAMPLES, DeadLettersCommand, POLICY_EXAMPLES, PolicyCommand,
};
use self::arguments::{DefaultCommand, SetArguments};
use crate::client::{Client, Failure, ReadEndpoint};
use crate::inspect::{Verdict, table, with_client};
use crate::table::ReportFormat;

/// Runs a command. After a change it prints the policy as it is then.
pub fn run(command: &PolicyCommand, read_endpoint: ReadEndpoint) -> ExitCode {
    let access = command.access();
    with_client(&access.connection, read_endpoint, async |client| {
        let change = change_of(command);
        if let Some(change) = &change {
            let is_given = matches!(command, PolicyCommand::Set(SetArguments { yes: true, .. }));
            consent::to_selection(client, change, is_given).await?;
            consent::to_retention(client, change, is_given).await?;
            client
                .change::<PolicyChangeResult>(&change.path())
                .await
                .map_err(|error| with_hint(error, change))?;
        }
        let shown = match target_of(command) {
            Some(target) => show(client, &target, access.format).await,
            None => show_defaults(client, access.format).await,
        };
        match shown {
            Err(error) if change.is_some() => {
                say_err!("rivermark: the change was made, but cannot be shown: {error:#}")
            }
            shown => shown?,
        }
        Ok(Verdict::Done)
    })
}

pub fn run_dead_letters(command: &DeadLettersCommand, read_endpoint: ReadEndpoint) -> ExitCode {
    let group = match command {
        DeadLettersCommand::List(arguments) => &arguments.group,
        DeadLettersCommand::Redrive(arguments) => &arguments.group,
        DeadLettersCommand::Discard(arguments) => &arguments.group,
    };
    with_client(&group.access.connection, read_endpoint, async |client| {
        match command {
            DeadLettersCommand::List(arguments) => dead_letters::list(client, arguments).await?,
            DeadLettersCommand::Redrive(arguments) => dead_letters::redrive(client, arguments).await?,
            DeadLettersCommand::Discard(arguments) => dead_letters::discard(client, arguments).await?,
        }
        Ok(Verdict::Done)
    })
}

fn target_of(command: &PolicyCommand) -> Option<PolicyTarget> {
    match command {
        PolicyCommand::Show(target) => Some(target.target()),
        _ => change_of(command)?.target().cloned(),
    }
}

fn change_of(command: &PolicyCommand) -> Option<PolicyChange> {
    Some(match command {
        PolicyCommand::Show(_) | PolicyCommand::Default(DefaultCommand::List(_)) => return None,
        PolicyCommand::Set(SetArguments { create, only_new, options, target, .. }) => PolicyChange::Set {
            target: target.target(),
            options: options.0.clone(),
            create: create.then_some(if *only_new { Creation::OnlyNew } else { Creation::AllEntries }),
        },
        PolicyCommand::Remove(target) => PolicyChange::Remove { target: target.target() },
        PolicyCommand::Pause { ms, group } => PolicyChange::Pause { target: group.target(), ms: *ms },
        PolicyCommand::Resume(group) => PolicyChange::Pause { target: group.target(), ms: 0 },
        PolicyCommand::Default(DefaultCommand::Set { pattern, options, .. }) => {
            PolicyChange::SetDefault { pattern: pattern.clone(), options: options.0.clone() }
        }
        PolicyCommand::Default(DefaultCommand::Remove { pattern, .. }) => {
            PolicyChange::RemoveDefault { pattern: pattern.clone() }
        }
    })
}

fn with_hint(error: anyhow::Error, change: &PolicyChange) -> anyhow::Error {
    match (error.downcast_ref(), change) {
        (Some(Failure::Missing(reason)), PolicyChange::Set { create: None, .. }) => {
            Failure::Missing(format!("{reason}: add --create to create it")).into()
        }
        _ => error,
    }
}

async fn show(client: &Client, target: &PolicyTarget, format: ReportFormat) -> anyhow::Result<()> {
    let report: PolicyReport = client.ask(&target.path()).await?;
    for gap in &report.gaps {
        say_err!("rivermark: {}", table::gap(gap));
    }
    let text = match (format, report.groups.first().filter(|_| target.group.is_some())) {
        (ReportFormat::Json, _) => table::json(&report)?,
        (ReportFormat::Table, Some(group)) => report::of_group(&report, group),
        (ReportFormat::Table, None) => report::of_stream(&report),
    };
    say!("{text}");
    if let [GroupPolicyRow { options: Some(options), mismatch: Some(_), .. }] = &report.groups[..]
        && format == ReportFormat::Table
    {
        for warning in consent::trial(client, TrialRequest::new(target, options)).await {
            say_err!("rivermark: warning: {}", warning.message);
        }
    }
    Ok(())
}

async fn show_defaults(client: &Client, format: ReportFormat) -> anyhow::Result<()> {
    let defaults: DefaultPolicies = client.ask(DefaultPolicies::PATH).await?;
    say!(
        "{}",
        if format == ReportFormat::Json { table::json(&defaults)? } else { report::of_defaults(&defaults) }
    );
    Ok(())
}
