//! Setting and removing policies, pausing a group, and redriving or discarding its dead letters.
//!
//! A policy is set in two steps: a form, and then a preview that has no inputs, so that what runs is what it shows.

use rivermark_inspect::policy::{
    Creation, DeadLetterAction, DeadLettersRequest, Options, PolicyChange, PolicyChangeResult, PolicyOption,
    REDRIVE_COUNT_DEFAULT, REDRIVE_COUNT_MAX, RemovalRequest, parse_pause,
};
use rivermark_inspect::question::{DefaultPoliciesRequest, PolicyRequest};
use rivermark_inspect::{Failure, Parameters, Text};
use rivermark_output::human;

use super::plan::{Confirmation, Plan, ProposedChange, Work};
use super::{policy_effects, policy_form, shell};
use crate::context::{Action, PolicyAction, RequestContext, Target};
use crate::html::{Block, Form, Input, Line, Span, Tone, counted, name, sentence, spans};
use crate::policies;
use crate::views::{dead_letters, policy};

const DEAD_LETTERS_SHOWN: usize = 10;
const CHOSEN_MAX: usize = 100;

/// A change, and what the page says before it is confirmed.
struct Preview {
    change: PolicyChange,
    blocks: Vec<Block>,
    parameters: Parameters,
    confirmation: Confirmation,
    button: String,
}

pub async fn plan(
    action: PolicyAction,
    context: &RequestContext<'_>,
    form: &Parameters,
) -> Result<Plan, Failure> {
    let target = match action {
        PolicyAction::SetDefault | PolicyAction::RemoveDefault => {
            Target { stream: Text::default(), db: 0, group: None }
        }
        PolicyAction::SetStream | PolicyAction::RemoveStream => context.stream()?,
        _ => context.group()?.0,
    };
    context.check(Action::Policy(action), &target)?;
    let plan = match action {
        PolicyAction::SetDefault => return set_default(context).await,
        PolicyAction::RemoveDefault => return remove_default(context).await,
        PolicyAction::SetGroup | PolicyAction::SetStream => set(action, context, &target).await,
        PolicyAction::RemoveGroup | PolicyAction::RemoveStream => remove(context, &target).await,
        PolicyAction::Pause | PolicyAction::Resume => pause(action, context, &target, form).await,
        PolicyAction::Redrive => redrive(context, &target).await,
        PolicyAction::RedriveChosen => chosen(DeadLetterAction::Redrive, context, &target).await,
        PolicyAction::Discard => chosen(DeadLetterAction::Discard, context, &target).await,
    }?;
    Ok(Plan { target: Some(target), ..plan })
}

/// Where the dialog leads back to.
pub fn exit_href(action: PolicyAction, target: Option<&Target>) -> String {
    match target {
        Some(target)
            if matches!(
                action,
                PolicyAction::Redrive | PolicyAction::RedriveChosen | PolicyAction::Discard
            ) =>
        {
            policy::letters_href(target)
        }
        Some(target) => policy::href(target),
        None => "policies".to_owned(),
    }
}

pub fn result(change: &PolicyChange, result: &PolicyChangeResult) -> Line {
    sentence(&match change {
        PolicyChange::Set { .. } => "set the policy".to_owned(),
        PolicyChange::Remove { .. } => "removed the policy".to_owned(),
        PolicyChange::Pause { ms: 0, .. } => "resumed the group".to_owned(),
        PolicyChange::Pause { ms, .. } => format!("paused the group for {}", human::exact_duration(*ms)),
        PolicyChange::Chosen { action: DeadLetterAction::Discard, .. } => {
            format!("discarded {}", counted(result.discarded.unwrap_or(0), "dead letter", "dead letters"))
        }
        PolicyChange::Chosen { .. } | PolicyChange::Redrive { .. } => {
            format!("sent {} back", counted(result.redriven.unwrap_or(0), "dead letter", "dead letters"))
        }
        PolicyChange::SetDefault { .. } => "set the default policy".to_owned(),
        PolicyChange::RemoveDefault { .. } => "removed the default policy".to_owned(),
    })
}

impl Preview {
    fn new(change: PolicyChange, parameters: Parameters, button: &str, blocks: Vec<Block>) -> Self {
        Self { change, blocks, parameters, confirmation: Confirmation::Button, button: button.to_owned() }
    }

    /// Fails if the change would be refused.
    async fn offer(self, context: &RequestContext<'_>) -> Result<Plan, Failure> {
        let Self { change, mut blocks, parameters, confirmation, button } = self;
        let line =
            |command: &Vec<Text>| shell::line(&context.backend.redis_cli(), policies::db(&change), command);
        let commands = policies::commands(context.user, &change).await?;
        blocks.extend(policy_effects::of(context, &change, &commands).await?);
        let lines: Vec<String> = commands.iter().map(line).collect();
        blocks.push(Block::Code(lines.join("\n")));
        let offer = ProposedChange {
            parameters,
            inputs: Vec::new(),
            confirmation,
            button,
            work: Ok(Work::Policy(change)),
        };
        Ok(Plan { target: None, preview: blocks, offer: Some(offer) })
    }
}

/// Shows the preview once the form was submitted and is valid, and otherwise the form.
async fn form_or_preview(
    action: PolicyAction,
    context: &RequestContext<'_>,
    form: Vec<Block>,
    preview: impl Future<Output = Result<Preview, Failure>>,
) -> Result<Plan, Failure> {
    let with_form = |blocks: Vec<Block>| Plan { target: None, preview: blocks, offer: None };
    if !context.query.flag("preview")? {
        return Ok(with_form(form));
    }
    let offered = async {
        let mut preview = preview.await?;
        let back = Action::Policy(action).href(context.query.without(&["do", "preview"]));
        preview.blocks.push(Block::Text(spans![Span::link("Edit the options", back)]));
        preview.parameters = preview.parameters.with("preview", "true");
        preview.offer(context).await
    };
    match offered.await {
        Err(failure @ (Failure::Invalid(_) | Failure::Forbidden(_))) => {
            Ok(with_form([Block::Problem(sentence(failure.message()))].into_iter().chain(form).collect()))
        }
        plan => plan,
    }
}

async fn set(action: PolicyAction, context: &RequestContext<'_>, target: &Target) -> Result<Plan, Failure> {
    let may_create = context.query.flag("create")?;
    if may_create
        && (target.stream.0.is_empty() || target.group.as_ref().is_none_or(|group| group.0.is_empty()))
    {
        return Err(Failure::Invalid("go back and enter the names of the stream and the group".to_owned()));
    }
    let report = match context.user.ask(PolicyRequest::of(target.policy())).await {
        Err(Failure::Missing(_)) if may_create => None,
        report => Some(report?),
    };
    let create = report.is_none().then_some(Creation::AllEntries);
    let before = match &report {
        Some(report) if target.group.is_none() => report.options.with_all(PolicyOption::OF_STREAM),
        _ => report
            .as_ref()
            .and_then(|report| Some(report.group_options()?.with_all(PolicyOption::OF_GROUP)))
            .unwrap_or_default(),
    };
    let current = if before.0.is_empty() { Options::initial() } else { before.clone() };
    let parameters = target.parameters().with_all("create", may_create.then_some("true"));
    let form = Form::get(&Action::Policy(action).href(parameters.clone().with("preview", "true")));
    let form = vec![Block::Form(policy_form::with_inputs(form, &current, context.query).button("Preview"))];
    let preview = async {
        let options = policy_form::changed(&current, context.query)?;
        if options.0.is_empty() {
            return Err(Failure::Invalid("no option differs from what is set now".to_owned()));
        }
        let mut blocks = vec![policy_form::differences(&before, &current.clone().and(&options))];
        if create.is_some() {
            blocks.push(Block::Text(sentence(
                "the group is created, and gets every entry that the stream has",
            )));
        }
        let parameters = parameters.and(options.parameters());
        let change = PolicyChange::Set { target: target.policy(), options, create };
        let deletions = deletions(context, &change).await;
        let confirmation = if deletions.is_empty() {
            Confirmation::Button
        } else {
            Confirmation::TypedText("the name of the stream", name(&target.stream))
        };
        blocks.extend(deletions);
        Ok(Preview { confirmation, ..Preview::new(change, parameters, "Set the policy", blocks) })
    };
    form_or_preview(action, context, form, preview).await
}

/// Says what new retention deletes, now and later.
async fn deletions(context: &RequestContext<'_>, change: &PolicyChange) -> Vec<Block> {
    let Some(RemovalRequest { options, .. }) = RemovalRequest::of(change) else { return Vec::new() };
    let amount = match policies::removal(context.user, change).await {
        Ok(removal) => {
            let tone = if removal.needs_consent() { Tone::Bad } else { Tone::Plain };
            spans![Span::Badge(format!("This removes {}", removal.show()), tone)]
        }
        Err(failure) => sentence(&format!("what this removes cannot be counted: {}", failure.message())),
    };
    let rules = [
        (
            PolicyOption::RetainAge,
            "older entries are deleted permanently, even if a group has not finished them",
        ),
        (
            PolicyOption::RetainBytes,
            "the oldest entries are deleted permanently; without `full-error`, even unfinished ones",
        ),
        (
            PolicyOption::RetainAcked,
            "entries that every group has acked are deleted permanently. Plain XREAD does not count",
        ),
    ];
    let rules =
        rules.into_iter().filter(|(option, _)| options.is_on(*option)).map(|(_, rule)| sentence(rule));
    [amount].into_iter().chain(rules).map(Block::Text).collect()
}

async fn remove(context: &RequestContext<'_>, target: &Target) -> Result<Plan, Failure> {
    let report = context.user.ask(PolicyRequest::of(target.policy())).await?;
    let (options, meaning) = if target.group.is_some() {
        let meaning = "leases no longer end, and no entry is retried or dead-lettered. Entries without a consumer stay pending until one claims them";
        (report.group_options().cloned().unwrap_or_default(), meaning)
    } else {
        let meaning =
            "retention stops, and new entries are no longer delayed. The groups keep their policies";
        (report.options, meaning)
    };
    let blocks = vec![Block::Text(policy::in_line(&options)), Block::Text(sentence(meaning))];
    let change = PolicyChange::Remove { target: target.policy() };
    let confirmation = Confirmation::Checkbox("No program relies on this policy");
    Preview { confirmation, ..Preview::new(change, target.parameters(), "Remove the policy", blocks) }
        .offer(context)
        .await
}

async fn pause(
    action: PolicyAction,
    context: &RequestContext<'_>,
    target: &Target,
    form: &Parameters,
) -> Result<Plan, Failure> {
    let change = |ms| PolicyChange::Pause { target: target.policy(), ms };
    if action == PolicyAction::Resume {
        let blocks = vec![Block::Text(sentence("readers of the group get entries again"))];
        return Preview::new(change(0), target.parameters(), "Resume the group", blocks).offer(context).await;
    }
    policies::commands(context.user, &change(0)).await?;
    let typed = form.text("for").map_or_else(|| "1h".to_owned(), |typed| typed.to_string());
    let meaning = "readers get no entries until the time has passed or you resume the group. Acks, heartbeats, leases \
                   and waits go on";
    let offer = ProposedChange {
        parameters: target.parameters(),
        inputs: vec![Input::new("text", "for", "For how long").hint("10m").value(Some(&typed))],
        confirmation: Confirmation::Button,
        button: "Pause the group".to_owned(),
        work: parse_pause(&typed).map(|ms| Work::Policy(change(ms))),
    };
    Ok(Plan { target: None, preview: vec![Block::Text(sentence(meaning))], offer: Some(offer) })
}

async fn redrive(context: &RequestContext<'_>, target: &Target) -> Result<Plan, Failure> {
    let wanted = context.query.number("count", 1..=REDRIVE_COUNT_MAX)?.unwrap_or(REDRIVE_COUNT_DEFAULT);
    let report = context.user.ask(PolicyRequest::of(target.policy())).await?;
    let request = DeadLettersRequest { limit: wanted, ..target.letters() };
    let mut found = policies::letters(context.user, &report, request).await?;
    // Dead letters that arrive after the preview are not sent back unseen.
    let count = if found.next.is_some() { wanted } else { found.letters.len() };
    if count == 0 {
        let preview = vec![Block::Empty(sentence("the group has no dead letters"))];
        return Ok(Plan { target: None, preview, offer: None });
    }
    let up_to = if found.letters.len() < count { "up to " } else { "" };
    let button = format!("Redrive {up_to}{}", counted(count as u64, "dead letter", "dead letters"));
    let hidden = found.letters.drain(found.letters.len().min(DEAD_LETTERS_SHOWN)..).count() as u64;
    let meaning =
        "the oldest dead letters are deleted, and their jobs return to this group, with a new delivery count";
    let input = Input::new("text", "count", "How many at most").value(Some(wanted.to_string()));
    let href = Action::Policy(PolicyAction::Redrive).href(target.parameters());
    let mut blocks = vec![
        Block::Text(sentence(meaning)),
        Block::Form(Form::get(&href).input(input).button("Preview")),
        Block::grid_or(dead_letters::table(context, target, &found), "The stream begins with other entries."),
    ];
    if hidden > 0 {
        blocks.push(Block::Footer(spans![format!("and {} more", human::count(hidden))]));
    }
    let parameters = target.parameters().with("count", count.to_string());
    Preview::new(PolicyChange::Redrive { target: target.policy(), count }, parameters, &button, blocks)
        .offer(context)
        .await
}

async fn chosen(
    action: DeadLetterAction,
    context: &RequestContext<'_>,
    target: &Target,
) -> Result<Plan, Failure> {
    let ids = context.query.ids()?;
    if !(1..=CHOSEN_MAX).contains(&ids.len()) {
        return Err(Failure::Invalid(format!("go back and select between 1 and {CHOSEN_MAX} dead letters")));
    }
    let report = context.user.ask(PolicyRequest::of(target.policy())).await?;
    let found = policies::letters(context.user, &report, policies::only(&ids, target.letters())).await?;
    if found.letters.is_empty() {
        let preview =
            vec![Block::Empty(sentence("the group no longer has any of the selected dead letters"))];
        return Ok(Plan { target: None, preview, offer: None });
    }
    let (verb, meaning, confirmation) = match action {
        DeadLetterAction::Redrive => {
            ("Redrive", "their jobs return to this group, with a new delivery count", Confirmation::Button)
        }
        DeadLetterAction::Discard => (
            "Discard",
            "the dead letters are deleted permanently",
            Confirmation::Checkbox("These jobs need no further processing"),
        ),
    };
    let button = format!("{verb} {}", counted(found.letters.len() as u64, "dead letter", "dead letters"));
    let blocks =
        vec![Block::Text(sentence(meaning)), Block::Grid(dead_letters::table(context, target, &found))];
    let parameters = target.parameters().with_all("id", ids.iter().map(ToString::to_string));
    let change = PolicyChange::Chosen { target: target.policy(), action, ids };
    Preview { confirmation, ..Preview::new(change, parameters, &button, blocks) }.offer(context).await
}

async fn default_of(context: &RequestContext<'_>, pattern: &Text) -> Result<Option<Options>, Failure> {
    let mut rows = context.user.ask(DefaultPoliciesRequest).await?.rows.into_iter();
    Ok(rows.find(|row| row.pattern == *pattern).map(|row| row.options))
}

fn matching(pattern: &Text, rest: &str) -> Block {
    Block::Text(spans!["Streams that match ", Span::Code(name(pattern)), rest])
}

async fn set_default(context: &RequestContext<'_>) -> Result<Plan, Failure> {
    let is_new = context.query.flag("new")?;
    let pattern = context.query.text("pattern").unwrap_or_default();
    let before = default_of(context, &pattern).await?.unwrap_or_default();
    let current = Options::initial().with_all(PolicyOption::OF_STREAM).and(&before);
    let fixed = if is_new { ("new", Text::of("true")) } else { ("pattern", pattern.clone()) };
    let fixed = Parameters::default().with(fixed.0, fixed.1).with("preview", "true");
    let mut form = Form::get(&Action::Policy(PolicyAction::SetDefault).href(fixed));
    let introduction = if is_new {
        let note = "Names of streams in any database, as in KEYS";
        form = form
            .input(Input::new("text", "pattern", "Pattern").hint("jobs:*").value(Some(&pattern)).note(note));
        Block::Text(spans![])
    } else {
        matching(&pattern, ", and their groups.")
    };
    let tips = "leave `ackwait` empty to give groups no policy. A `*` in `deadletter` stands for the name of the stream";
    let form = policy_form::with_inputs(form, &current, context.query).button("Preview");
    let form = vec![introduction, Block::Text(sentence(tips)), Block::Form(form)];
    let preview = async {
        let changed = policy_form::changed(&current, context.query)?;
        let mut options = current.clone().and(&changed);
        // The form always has a backoff.
        if !PolicyOption::OF_GROUP
            .iter()
            .any(|option| *option != PolicyOption::Backoff && options.is_on(*option))
        {
            options = options.only(PolicyOption::OF_STREAM);
        }
        let blocks = vec![
            matching(
                &pattern,
                ", and their groups, get this when they are created. Those that exist do not change.",
            ),
            policy_form::differences(&before, &options),
        ];
        let parameters = Parameters::default().with("pattern", &pattern).and(changed.parameters());
        let change = PolicyChange::SetDefault { pattern: pattern.clone(), options };
        Ok(Preview::new(change, parameters, "Set the default", blocks))
    };
    form_or_preview(PolicyAction::SetDefault, context, form, preview).await
}

async fn remove_default(context: &RequestContext<'_>) -> Result<Plan, Failure> {
    let pattern = context.query.text("pattern").unwrap_or_default();
    let options = default_of(context, &pattern).await?.ok_or_else(|| policies::no_default(&pattern))?;
    let blocks = vec![
        matching(&pattern, ", and their groups, no longer get this. Those that exist keep their policies."),
        Block::Text(policy::in_line(&options)),
    ];
    let parameters = Parameters::default().with("pattern", &pattern);
    Preview::new(PolicyChange::RemoveDefault { pattern }, parameters, "Remove the default", blocks)
        .offer(context)
        .await
}
