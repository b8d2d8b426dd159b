//! Actions on pending entries.

use rivermark_inspect::{EntriesRequest, Failure, Id, Parameters, Text};
use rivermark_types::limits::IDEMPOTENT_PAIRS_DEFAULT;

use super::add;
use super::plan::{Confirmation, Offer, Plan, Work};
use crate::html::{Block, Input, counted, sentence};
use crate::views::tables;
use crate::visit::{Action, Target, Visit};

/// The number of ids that a stream remembers for one idempotent producer.
const ENTRIES_MAX: usize = IDEMPOTENT_PAIRS_DEFAULT as usize;

pub async fn plan(action: Action, visit: &Visit<'_>, form: &Parameters) -> Result<Plan, Failure> {
    let ((target, _), ids) = (visit.group()?, visit.query.ids()?);
    visit.check(action, &target)?;
    if !(1..=ENTRIES_MAX).contains(&ids.len()) {
        return Err(Failure::Invalid(format!("go back and select between 1 and {ENTRIES_MAX} entries")));
    }
    let found = visit
        .user
        .entries(EntriesRequest { ids: ids.clone(), limit: ENTRIES_MAX, ..target.entries() })
        .await?;
    let entries = counted(found.entries.len() as u64, "entry", "entries");
    let listed = ids.iter().map(|id| Text::of(id.to_string()));
    let (mut inputs, mut confirmation) = (Vec::new(), Confirmation::Button);
    let (meaning, button, work) = match action {
        Action::SendAgain => (
            "each entry is added to the end of the stream under a new id, and then acknowledged under its old one",
            format!("Send {entries} again"),
            Ok(Work::SendAgain(target.clone(), ids.clone())),
        ),
        Action::Release => (
            "the entries stay pending without a consumer. Only consumers that claim entries will get them, \
             with `XAUTOCLAIM`, `XCLAIM` or `XREADGROUP … CLAIM`",
            format!("Release {entries}"),
            Ok(Work::command(
                "XNACK",
                &target,
                ["FAIL", "IDS", &ids.len().to_string()].map(Text::of).into_iter().chain(listed),
            )),
        ),
        Action::Reassign => {
            let consumer = form.text("consumer").filter(|name| !name.0.is_empty());
            inputs.push(
                Input::new("text", "consumer", "Consumer")
                    .value(consumer.as_ref())
                    .suggest(consumers(visit, &target).await),
            );
            let rest = consumer.map(|consumer| {
                [consumer, Text::of("0")].into_iter().chain(listed).chain([Text::of("JUSTID")])
            });
            (
                "the consumer is not notified. It gets the entries when it reads its own pending entries, with the id `0`",
                format!("Hand {entries} over"),
                rest.map(|rest| Work::command("XCLAIM", &target, rest))
                    .ok_or_else(|| "enter a consumer name".to_owned()),
            )
        }
        _ => {
            confirmation = Confirmation::Checkbox("These entries need no further processing");
            (
                "this group will not see the entries again. They stay in the stream",
                format!("Acknowledge {entries}"),
                Ok(Work::command("XACK", &target, listed)),
            )
        }
    };
    let mut preview = vec![Block::Text(sentence(meaning))];
    if action == Action::SendAgain {
        preview.push(add::receivers(visit, &target).await);
    }
    preview.push(Block::grid_or(
        tables::pending(visit, &target, &found.entries),
        "None of the selected entries is still pending.",
    ));
    let parameters = target.parameters().with_all("id", ids.iter().map(Id::to_string));
    Ok(Plan {
        target: Some(target),
        preview,
        offer: Some(Offer { parameters, inputs, confirmation, button, work }),
    })
}

async fn consumers(visit: &Visit<'_>, target: &Target) -> Vec<String> {
    let groups = visit.user.groups(target.groups()).await.unwrap_or_default();
    let consumers = groups.rows.iter().flat_map(|row| &row.consumer_rows);
    consumers.filter_map(|row| row.consumer.readable().map(str::to_owned)).collect()
}
