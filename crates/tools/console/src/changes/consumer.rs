//! Actions on a consumer: claiming all its entries, and removing it.

use rivermark_inspect::question::PendingIdsRequest;
use rivermark_inspect::{ConsumerRow, Failure, GroupRow, Parameters, Text};
use rivermark_output::human;

use super::plan::{Claim, Confirmation, Plan, ProposedChange, Work, require_leader, words};
use super::{effects, pending, shell};
use crate::context::{Action, RequestContext, Target};
use crate::html::{Banner, Block, Input, Span, Tone, counted, name, sentence, spans};

const IDS_PER_CLAIM: usize = 100;
/// Bounds the time of a request. The result says if entries are left.
const CLAIMS_MAX: usize = 500;

/// The parameter `from` names the consumer. Without it, the plan is for the stuck one that holds the most.
pub async fn plan(action: Action, context: &RequestContext<'_>, form: &Parameters) -> Result<Plan, Failure> {
    let (target, group) = context.group()?;
    context.check(action, &target)?;
    let listing = context.user.ask(target.groups()).await?;
    let row = listing.rows.first().ok_or_else(|| Failure::no_group(&target.stream, &group))?;
    let named = context.query.text("from");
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
        Span::ago(consumer.seen_at, context.now),
        "."
    ];
    let (blocks, offer) = match action {
        Action::ClaimAll => claiming(context, row, consumer, form).await?,
        _ => removing(context, &target, consumer).await?,
    };
    Ok(Plan {
        target: Some(target),
        preview: [Block::Text(facts)].into_iter().chain(blocks).collect(),
        offer,
    })
}

async fn claiming(
    context: &RequestContext<'_>,
    row: &GroupRow,
    from: &ConsumerRow,
    form: &Parameters,
) -> Result<(Vec<Block>, Option<ProposedChange>), Failure> {
    let target = &Target::of(row);
    if row.ack_wait_ms.is_some() {
        let text = "the group's policy delivers them again when their leases end. To do that now, remove the consumer";
        return Ok((vec![Block::Text(sentence(text))], None));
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
    let offer = ProposedChange {
        parameters: target.parameters().with("from", &from.consumer),
        inputs: vec![input.suggest(others)],
        confirmation: Confirmation::Button,
        button: format!("Claim {}", counted(from.pending, "entry", "entries")),
        work,
    };
    let held = context
        .user
        .ask(PendingIdsRequest {
            db: target.db,
            arguments: xpending(target, &from.consumer, "-", CLAIMS_MAX * IDS_PER_CLAIM)[1..].to_vec(),
        })
        .await?;
    if held.is_empty() {
        return Ok((Vec::new(), None));
    }
    Ok((
        effects::of_command(context, target, &pending::claim(target, Text::default(), &held)).await?.blocks,
        Some(offer),
    ))
}

async fn removing(
    context: &RequestContext<'_>,
    target: &Target,
    consumer: &ConsumerRow,
) -> Result<(Vec<Block>, Option<ProposedChange>), Failure> {
    let parameters = target.parameters().with("from", &consumer.consumer);
    let command = words("XGROUP DELCONSUMER", target, [&consumer.consumer]);
    let mut effects = effects::of_command(context, target, &command).await?;
    let mut confirmation = Confirmation::Button;
    if effects.is_harmful {
        let claim = Span::link("claim them first", Action::ClaimAll.href(parameters.clone()));
        effects.blocks.push(Block::Text(spans!["To keep its entries, ", claim, "."]));
        confirmation = Confirmation::TypedText("the name of the consumer", name(&consumer.consumer));
    }
    let work = Ok(Work::Command(target.clone(), command));
    let button = "Remove the consumer".to_owned();
    Ok((effects.blocks, Some(ProposedChange { parameters, inputs: Vec::new(), confirmation, button, work })))
}

fn xpending(target: &Target, consumer: &Text, start: &str, count: usize) -> Vec<Text> {
    words("XPENDING", target, [Text::of(start), Text::of("+"), Text::of(count.to_string()), consumer.clone()])
}

impl Claim {
    /// Adds the commands of its first round to `lines`. Repeating it continues where it stopped.
    pub async fn run(
        &self,
        context: &RequestContext<'_>,
        lines: &mut Vec<String>,
    ) -> Result<Banner, Failure> {
        let Self { target, from, to } = self;
        let mut claimed = 0;
        let mut start = "-".to_owned();
        let mut is_done = false;
        for round in 0..CLAIMS_MAX {
            let list = xpending(target, from, &start, IDS_PER_CLAIM);
            let ids =
                context.user.ask(PendingIdsRequest { db: target.db, arguments: list[1..].to_vec() }).await?;
            let Some(last) = ids.last() else {
                is_done = true;
                break;
            };
            start = format!("({last}");
            let claim = pending::claim(target, to.clone(), &ids);
            if round == 0 {
                lines.extend(
                    [&list, &claim].map(|words| shell::line(&context.backend.redis_cli(), target.db, words)),
                );
            }
            claimed += context.user.run(target.db, &claim).await?.count();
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
