//! The dry runs for changes to policies and to dead letters.

use rivermark_inspect::peek::DryRunStep;
use rivermark_inspect::policy::{
    DeadLetterAction, DeadLettersRequest, PolicyChange, PolicyTarget, TrialRequest,
};
use rivermark_inspect::question::PolicyRequest;
use rivermark_inspect::{Failure, Text};

use super::effects;
use crate::context::{RequestContext, Target};
use crate::html::{Block, counted, sentence};
use crate::policies;

/// The jobs of a redrive travel in the request.
const JOB_BYTES_MAX: u64 = 512 << 10;

pub async fn of(
    context: &RequestContext<'_>,
    change: &PolicyChange,
    commands: &[Vec<Text>],
) -> Result<Vec<Block>, Failure> {
    let Some(PolicyTarget { stream, db, group }) = change.target().cloned() else {
        return Ok(Vec::new());
    };
    let target = Target { stream, db, group };
    let letters = DeadLettersRequest::of(target.policy());
    let warnings = policies::trial(context.user, TrialRequest::of(change)).await.unwrap_or_default();
    let mut blocks: Vec<_> =
        warnings.iter().map(|warning| Block::Problem(sentence(&warning.message))).collect();
    match change {
        PolicyChange::Set { create: None, .. } | PolicyChange::Remove { .. } => {
            blocks.extend(
                effects::of(context, &target, commands.iter().cloned().map(DryRunStep::Command).collect())
                    .await?
                    .blocks,
            );
        }
        PolicyChange::Redrive { count, .. } => {
            blocks
                .extend(of_redrive(context, &target, DeadLettersRequest { limit: *count, ..letters }).await?);
        }
        PolicyChange::Chosen { action: DeadLetterAction::Redrive, ids, .. } => {
            blocks.extend(of_redrive(context, &target, policies::only(ids, letters)).await?);
        }
        PolicyChange::Chosen { action: DeadLetterAction::Discard, .. } => {
            for xdel in commands {
                blocks.extend(
                    effects::of_command(context, &Target { stream: xdel[1].clone(), db, group: None }, xdel)
                        .await?
                        .blocks,
                );
            }
        }
        // These change no entry's state.
        PolicyChange::Set { create: Some(_), .. }
        | PolicyChange::Pause { .. }
        | PolicyChange::SetDefault { .. }
        | PolicyChange::RemoveDefault { .. } => {}
    }
    Ok(blocks)
}

async fn of_redrive(
    context: &RequestContext<'_>,
    target: &Target,
    request: DeadLettersRequest,
) -> Result<Vec<Block>, Failure> {
    let report = context.user.ask(PolicyRequest::of(target.policy())).await?;
    let mut steps = Vec::new();
    let mut bytes = 0;
    for letter in policies::letters(context.user, &report, request).await?.letters {
        bytes += letter.entry.value_bytes.iter().sum::<u64>();
        if bytes > JOB_BYTES_MAX {
            break;
        }
        steps.push(DryRunStep::Redrive(Box::new(letter.entry)));
    }
    let covered = counted(steps.len() as u64, "job", "jobs");
    let mut blocks =
        if steps.is_empty() { Vec::new() } else { effects::of(context, target, steps).await?.blocks };
    if bytes > JOB_BYTES_MAX {
        blocks.push(Block::Text(sentence(&format!(
            "the dead letters are large, so the preview covers only {covered}"
        ))));
    }
    Ok(blocks)
}
