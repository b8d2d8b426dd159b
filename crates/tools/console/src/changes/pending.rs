//! Actions on pending entries.

use std::collections::BTreeMap;

use rivermark_inspect::peek::DryRunStep;
use rivermark_inspect::{EntriesRequest, Failure, Id, JobState, Parameters, Text};
use rivermark_types::limits::IDEMPOTENT_PAIRS_DEFAULT;

use super::effects;
use super::plan::{Confirmation, Plan, ProposedChange, Work, words};
use crate::context::{Action, RequestContext, Target};
use crate::html::{Block, Input, counted, sentence};
use crate::views::tables;

/// The number of ids that a stream remembers for one idempotent producer.
const ENTRIES_MAX: usize = IDEMPOTENT_PAIRS_DEFAULT as usize;

pub async fn plan(action: Action, context: &RequestContext<'_>, form: &Parameters) -> Result<Plan, Failure> {
    let (target, _) = context.group()?;
    let ids = context.query.ids()?;
    context.check(action, &target)?;
    if !(1..=ENTRIES_MAX).contains(&ids.len()) {
        return Err(Failure::Invalid(format!("go back and select between 1 and {ENTRIES_MAX} entries")));
    }
    let found =
        context.user.ask(EntriesRequest { ids: ids.clone(), limit: ENTRIES_MAX, ..target.entries() }).await?;
    let mut chosen = Vec::new();
    let mut obstacles = BTreeMap::<_, u64>::new();
    for entry in &found.entries {
        match action.obstacle(entry) {
            Some(obstacle) => *obstacles.entry(obstacle).or_default() += 1,
            None => chosen.push(entry.id),
        }
    }
    let left_out = |(obstacle, count)| {
        Block::Text(sentence(&format!("left out: {} {obstacle}", counted(count, "entry is", "entries are"))))
    };
    let mut preview: Vec<_> = obstacles.into_iter().map(left_out).collect();
    let mut offered = None;
    if !chosen.is_empty() {
        let consumer = form.text("consumer").filter(|name| !name.0.is_empty());
        let mut command = command(action, &target, &chosen, consumer.clone().unwrap_or_default());
        // A parked entry has no deliveries left, so its consumer's first read would park it again.
        let mut deliveries = found.entries.iter().filter_map(|entry| entry.delivery.as_ref());
        if action == Action::Reassign && deliveries.any(|delivery| delivery.state() == JobState::Parked) {
            command.extend(["RETRYCOUNT", "0"].map(Text::of));
        }
        let mut steps = Vec::new();
        if action == Action::SendAgain {
            steps.extend(chosen.iter().map(|id| DryRunStep::AddCopy(*id)));
        }
        steps.push(DryRunStep::Command(command.clone()));
        let effects = effects::of(context, &target, steps).await?;
        preview.extend(effects.blocks);
        let mut offer = offer(action, &target, chosen, command);
        if effects.is_harmful && action != Action::Acknowledge {
            offer.confirmation = Confirmation::Checkbox("I have read what this does");
        }
        if action == Action::Reassign {
            let input = Input::new("text", "consumer", "Consumer").value(consumer.as_ref());
            offer.inputs.push(input.suggest(consumers(context, &target).await));
            if consumer.is_none() {
                offer.work = Err("enter a consumer name".to_owned());
            }
        }
        offered = Some(offer);
    }
    preview.push(Block::grid_or(
        tables::pending(context, &target, &found.entries),
        "None of the selected entries is still pending.",
    ));
    Ok(Plan { target: Some(target), preview, offer: offered })
}

/// Sending again ends with the same command as acknowledging.
fn command(action: Action, target: &Target, ids: &[Id], consumer: Text) -> Vec<Text> {
    let listed = ids.iter().map(|id| Text::of(id.to_string()));
    match action {
        Action::Release => words(
            "XNACK",
            target,
            ["FAIL", "IDS", &ids.len().to_string()].map(Text::of).into_iter().chain(listed),
        ),
        Action::Reassign => claim(target, consumer, ids),
        _ => words("XACK", target, listed),
    }
}

pub fn claim(target: &Target, consumer: Text, ids: &[Id]) -> Vec<Text> {
    let listed = ids.iter().map(|id| Text::of(id.to_string()));
    words("XCLAIM", target, [consumer, Text::of("0")].into_iter().chain(listed).chain([Text::of("JUSTID")]))
}

fn offer(action: Action, target: &Target, ids: Vec<Id>, command: Vec<Text>) -> ProposedChange {
    let entries = counted(ids.len() as u64, "entry", "entries");
    let (button, confirmation) = match action {
        Action::SendAgain => (format!("Send {entries} again"), Confirmation::Button),
        Action::Release => (format!("Release {entries}"), Confirmation::Button),
        Action::Reassign => (format!("Hand {entries} over"), Confirmation::Button),
        _ => (
            format!("Acknowledge {entries}"),
            Confirmation::Checkbox("These entries need no further processing"),
        ),
    };
    let parameters = target.parameters().with_all("id", ids.iter().map(Id::to_string));
    let work = if action == Action::SendAgain {
        Work::SendAgain(target.clone(), ids)
    } else {
        Work::Command(target.clone(), command)
    };
    ProposedChange { parameters, inputs: Vec::new(), confirmation, button, work: Ok(work) }
}

async fn consumers(context: &RequestContext<'_>, target: &Target) -> Vec<String> {
    let groups = context.user.ask(target.groups()).await.unwrap_or_default();
    let consumers = groups.rows.iter().flat_map(|row| &row.consumer_rows);
    consumers.filter_map(|row| row.consumer.readable().map(str::to_owned)).collect()
}
