//! Actions on a consumer: claiming all its entries, and removing it.

use rivermark_inspect::{ConsumerRow, Failure, GroupRow, Id, Parameters, Text};
use rivermark_output::human;

use super::plan::{Claim, Confirmation, Offer, Plan, Work, require_leader, words};
use super::shell;
use crate::html::{Banner, Block, Input, Line, Span, Tone, counted, name, sentence, spans};
use crate::visit::{Action, Target, Visit};

const IDS_PER_CLAIM: usize = 100;
/// Bounds the time of a request. The result says if entries are left.
const CLAIMS_MAX: usize = 500;

/// The parameter `from` names the consumer. Without it, the plan is for the stuck one that holds the most.
pub async fn plan(action: Action, visit: &Visit<'_>, form: &Parameters) -> Result<Plan, Failure> {
    let (target, group) = visit.group()?;
    visit.check(action, &target)?;
    let listing = visit.user.groups(target.groups()).await?;
    let row = listing.rows.first().ok_or_else(|| Failure::no_group(&target.stream, &group))?;
    let named = visit.query.text("from");
    let is_meant = |one: &&ConsumerRow| named.as_ref().map_or(one.is_stuck, |named| one.consumer == *named);
    let Some(consumer) = row.consumer_rows.iter().find(is_meant) else {
        let text = named.map_or("No consumer of this group is stuck.".to_owned(), |named| {
            format!("The group has no consumer {}.", name(&named))
        });
        return Ok(Plan { target: Some(target), preview: vec![Block::Text(spans![text])], offer: None });
    };
    require_leader(&listing.gaps)?;
    let facts = spans![
        Span::Code(name(&consumer.consumer)),
        format!(" holds {}, and was last seen ", counted(consumer.pending, "entry", "entries")),
        Span::ago(consumer.seen_at, visit.now),
        "."
    ];
    let (meaning, offer) = match action {
        Action::ClaimAll => claiming(&target, row, consumer, form),
        _ => removing(&target, row, consumer),
    };
    Ok(Plan { target: Some(target), preview: vec![Block::Text(facts), Block::Text(meaning)], offer })
}

fn claiming(target: &Target, row: &GroupRow, from: &ConsumerRow, form: &Parameters) -> (Line, Option<Offer>) {
    if row.ack_wait_ms.is_some() {
        let text = "the group's policy delivers them again when their leases end. To do that now, remove the consumer";
        return (sentence(text), None);
    }
    let mut others: Vec<_> =
        row.consumer_rows.iter().filter(|one| one.consumer != from.consumer && !one.is_stuck).collect();
    others.sort_by_key(|one| std::cmp::Reverse(one.seen_at));
    let others: Vec<String> =
        others.iter().filter_map(|one| one.consumer.readable().map(str::to_owned)).collect();
    let typed = form.text("consumer");
    let input =
        Input::new("text", "consumer", "New owner").value(typed.clone().or(others.first().map(Text::of)));
    let work = match typed.filter(|to| !to.0.is_empty() && *to != from.consumer) {
        Some(to) => Ok(Work::Claim(Claim { target: target.clone(), from: from.consumer.clone(), to })),
        None => Err("enter the name of another consumer".to_owned()),
    };
    let offer = Offer {
        parameters: target.parameters().with("from", &from.consumer),
        inputs: vec![input.suggest(others)],
        confirmation: Confirmation::Button,
        button: format!("Claim {}", counted(from.pending, "entry", "entries")),
        work,
    };
    let text = "the new owner is not notified. It gets the entries when it reads its own pending entries, with the id `0`";
    (sentence(text), Some(offer))
}

fn removing(target: &Target, row: &GroupRow, consumer: &ConsumerRow) -> (Line, Option<Offer>) {
    let parameters = target.parameters().with("from", &consumer.consumer);
    let (meaning, confirmation) = match (consumer.pending, row.ack_wait_ms) {
        (0, _) => (sentence("it is created again if it reads"), Confirmation::Button),
        (_, Some(_)) => {
            (sentence("the group's policy gives its entries to the next readers"), Confirmation::Button)
        }
        (_, None) => (
            spans![
                Span::Badge("Its entries will never be delivered again.".to_owned(), Tone::Bad),
                " To keep them, ",
                Span::link("claim them first", Action::ClaimAll.href(parameters.clone())),
                "."
            ],
            Confirmation::TypedText("the name of the consumer", name(&consumer.consumer)),
        ),
    };
    let work = Ok(Work::command("XGROUP DELCONSUMER", target, [&consumer.consumer]));
    let button = "Remove the consumer".to_owned();
    (meaning, Some(Offer { parameters, inputs: Vec::new(), confirmation, button, work }))
}

impl Claim {
    /// Adds the commands of its first round to `lines`. Repeating it continues where it stopped.
    pub async fn run(&self, visit: &Visit<'_>, lines: &mut Vec<String>) -> Result<Banner, Failure> {
        let Self { target, from, to } = self;
        let (mut claimed, mut start, mut is_done) = (0, "-".to_owned(), false);
        for round in 0..CLAIMS_MAX {
            let range = [Text::of(&start), Text::of("+"), Text::of(IDS_PER_CLAIM.to_string()), from.clone()];
            let list = words("XPENDING", target, range);
            let ids = visit.user.pending_ids(target.db, &list[1..]).await?;
            let Some(last) = ids.last() else {
                is_done = true;
                break;
            };
            start = format!("({last}");
            let listed = ids.iter().map(Id::to_string).chain(["JUSTID".to_owned()]).map(Text::of);
            let claim = words("XCLAIM", target, [to.clone(), Text::of("0")].into_iter().chain(listed));
            if round == 0 {
                lines.extend(
                    [&list, &claim].map(|words| shell::line(&visit.backend.redis_cli(), target.db, words)),
                );
            }
            claimed += visit.user.run(target.db, &claim).await?.count();
        }
        let headline = spans![format!("Claimed {} for {}.", counted(claimed, "entry", "entries"), name(to))];
        let parameters = target.parameters().with("from", from);
        Ok(if is_done {
            let remove =
                Span::Link(format!("Remove {}", name(from)), Action::RemoveConsumer.href(parameters));
            Banner::new(Tone::Good, headline).line(spans![remove])
        } else {
            let limit = human::count((CLAIMS_MAX * IDS_PER_CLAIM) as u64);
            let more = Span::link("Claim the rest", Action::ClaimAll.href(parameters));
            Banner::new(Tone::Warn, headline).line(spans![format!("One change covers {limit}. "), more])
        })
    }
}
