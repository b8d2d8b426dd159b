//! Setting and removing policies, pausing a group, and redriving or discarding its dead letters.
//!
//! A policy is set in two steps: a form, and then a preview that has no inputs, so that what runs is what it shows.

use rivermark_inspect::policy::{
    Creation, DeadLettersRequest, LetterAction, Options, PolicyChange, PolicyChangeResult, PolicyOption,
    REDRIVE_COUNT_DEFAULT, REDRIVE_COUNT_MAX, RemovalRequest, parse_pause,
};
use rivermark_inspect::{Failure, Parameters, Text};
use rivermark_output::human;

use super::plan::{Confirmation, Offer, Plan, Work};
use super::{policy_effects, policy_form, shell};
use crate::html::{Block, Form, Input, Line, Span, Tone, counted, name, sentence, spans};
use crate::policies;
use crate::views::{letters, policy};
use crate::visit::{Action, PolicyAction, Target, Visit};

const LETTERS_SHOWN: usize = 10;
const CHOSEN_MAX: usize = 100;

/// A change, and what the page says before it is confirmed.
struct Preview {
    change: PolicyChange,
    blocks: Vec<Block>,
    parameters: Parameters,
    confirmation: Confirmation,
    button: String,
}

pub async fn plan(action: PolicyAction, visit: &Visit<'_>, form: &Parameters) -> Result<Plan, Failure> {
    let target = match action {
        PolicyAction::SetDefault | PolicyAction::RemoveDefault => {
            Target { stream: Text::default(), db: 0, group: None }
        }
        PolicyAction::SetStream | PolicyAction::RemoveStream => visit.stream()?,
        _ => visit.group()?.0,
    };
    visit.check(Action::Policy(action), &target)?;
    let plan = match action {
        PolicyAction::SetDefault => return set_default(visit).await,
        PolicyAction::RemoveDefault => return remove_default(visit).await,
        PolicyAction::SetGroup | PolicyAction::SetStream => set(action, visit, &target).await,
        PolicyAction::RemoveGroup | PolicyAction::RemoveStream => remove(visit, &target).await,
        PolicyAction::Pause | PolicyAction::Resume => pause(action, visit, &target, form).await,
        PolicyAction::Redrive => redrive(visit, &target).await,
        PolicyAction::RedriveChosen => chosen(LetterAction::Redrive, visit, &target).await,
        PolicyAction::Discard => chosen(LetterAction::Discard, visit, &target).await,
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
        PolicyChange::Chosen { action: LetterAction::Discard, .. } => {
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
    async fn offer(self, visit: &Visit<'_>) -> Result<Plan, Failure> {
        let Self { change, mut blocks, parameters, confirmation, button } = self;
        let line =
            |command: &Vec<Text>| shell::line(&visit.backend.redis_cli(), policies::db(&change), command);
        let commands = policies::commands(visit.user, &change).await?;
        blocks.extend(policy_effects::of(visit, &change, &commands).await?);
        let lines: Vec<String> = commands.iter().map(line).collect();
        blocks.push(Block::Code(lines.join("\n")));
        let offer =
            Offer { parameters, inputs: Vec::new(), confirmation, button, work: Ok(Work::Policy(change)) };
        Ok(Plan { target: None, preview: blocks, offer: Some(offer) })
    }
}

/// Shows the preview once the form was submitted and is valid, and otherwise the form.
async fn form_or_preview(
    action: PolicyAction,
    visit: &Visit<'_>,
    form: Vec<Block>,
    preview: impl Future<Output = Result<Preview, Failure>>,
) -> Result<Plan, Failure> {
    let with_form = |blocks: Vec<Block>| Plan { target: None, preview: blocks, offer: None };
    if !visit.query.flag("preview")? {
        return Ok(with_form(form));
    }
    let offered = async {
        let mut preview = preview.await?;
        let back = Action::Policy(action).href(visit.query.without(&["do", "preview"]));
        preview.blocks.push(Block::Text(spans![Span::link("Edit the options", back)]));
        preview.parameters = preview.parameters.with("preview", "true");
        preview.offer(visit).await
    };
    match offered.await {
        Err(failure @ (Failure::Invalid(_) | Failure::Forbidden(_))) => {
            Ok(with_form([Block::Problem(sentence(failure.message()))].into_iter().chain(form).collect()))
        }
        plan => plan,
    }
}

async fn set(action: PolicyAction, visit: &Visit<'_>, target: &Target) -> Result<Plan, Failure> {
    let may_create = visit.query.flag("create")?;
    if may_create
        && (target.stream.0.is_empty() || target.group.as_ref().is_none_or(|group| group.0.is_empty()))
    {
        return Err(Failure::Invalid("go back and enter the names of the stream and the group".to_owned()));
    }
    let report = match visit.user.policy(target.policy(), 0).await {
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
    let form = vec![Block::Form(policy_form::with_inputs(form, &current, visit.query).button("Preview"))];
    let preview = async {
        let options = policy_form::changed(&current, visit.query)?;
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
        let deletions = deletions(visit, &change).await;
        let confirmation = if deletions.is_empty() {
            Confirmation::Button
        } else {
            Confirmation::TypedText("the name of the stream", name(&target.stream))
        };
        blocks.extend(deletions);
        Ok(Preview { confirmation, ..Preview::new(change, parameters, "Set the policy", blocks) })
    };
    form_or_preview(action, visit, form, preview).await
}

/// Says what new retention deletes, now and later.
async fn deletions(visit: &Visit<'_>, change: &PolicyChange) -> Vec<Block> {
    let Some(RemovalRequest { options, .. }) = RemovalRequest::of(change) else { return Vec::new() };
    let amount = match policies::removal(visit.user, change).await {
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

async fn remove(visit: &Visit<'_>, target: &Target) -> Result<Plan, Failure> {
    let report = visit.user.policy(target.policy(), 0).await?;
    let (options, meaning) = if target.group.is_some() {
        let meaning = "leases no longer end, and no entry is retried or given up. Entries without a consumer stay pending until one claims them";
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
        .offer(visit)
        .await
}

async fn pause(
    action: PolicyAction,
    visit: &Visit<'_>,
    target: &Target,
    form: &Parameters,
) -> Result<Plan, Failure> {
    let change = |ms| PolicyChange::Pause { target: target.policy(), ms };
    if action == PolicyAction::Resume {
        let blocks = vec![Block::Text(sentence("readers of the group get entries again"))];
        return Preview::new(change(0), target.parameters(), "Resume the group", blocks).offer(visit).await;
    }
    policies::commands(visit.user, &change(0)).await?;
    let typed = form.text("for").map_or_else(|| "1h".to_owned(), |typed| typed.to_string());
    let meaning = "readers get no entries until the time has passed or you resume the group. Acks, heartbeats, leases \
                   and waits go on";
    let offer = Offer {
        parameters: target.parameters(),
        inputs: vec![Input::new("text", "for", "For how long").hint("10m").value(Some(&typed))],
        confirmation: Confirmation::Button,
        button: "Pause the group".to_owned(),
        work: parse_pause(&typed).map(|ms| Work::Policy(change(ms))),
    };
    Ok(Plan { target: None, preview: vec![Block::Text(sentence(meaning))], offer: Some(offer) })
}

async fn redrive(visit: &Visit<'_>, target: &Target) -> Result<Plan, Failure> {
    let wanted = visit.query.number("count", 1..=REDRIVE_COUNT_MAX)?.unwrap_or(REDRIVE_COUNT_DEFAULT);
    let report = visit.user.policy(target.policy(), 0).await?;
    let request = DeadLettersRequest { limit: wanted, ..target.letters() };
    let mut found = policies::letters(visit.user, &report, request).await?;
    // Dead letters that arrive after the preview are not sent back unseen.
    let count = if found.next.is_some() { wanted } else { found.letters.len() };
    if count == 0 {
        let preview = vec![Block::Empty(sentence("the group has no dead letters"))];
        return Ok(Plan { target: None, preview, offer: None });
    }
    let up_to = if found.letters.len() < count { "up to " } else { "" };
    let button = format!("Redrive {up_to}{}", counted(count as u64, "dead letter", "dead letters"));
    let hidden = found.letters.drain(found.letters.len().min(LETTERS_SHOWN)..).count() as u64;
    let meaning =
        "the oldest dead letters are deleted, and their jobs return to this group, with a new delivery count";
    let input = Input::new("text", "count", "How many at most").value(Some(wanted.to_string()));
    let href = Action::Policy(PolicyAction::Redrive).href(target.parameters());
    let mut blocks = vec![
        Block::Text(sentence(meaning)),
        Block::Form(Form::get(&href).input(input).button("Preview")),
        Block::grid_or(letters::table(visit, target, &found), "The stream begins with other entries."),
    ];
    blocks.extend((hidden > 0).then(|| Block::Footer(spans![format!("and {} more", human::count(hidden))])));
    let parameters = target.parameters().with("count", count.to_string());
    Preview::new(PolicyChange::Redrive { target: target.policy(), count }, parameters, &button, blocks)
        .offer(visit)
        .await
}

async fn chosen(action: LetterAction, visit: &Visit<'_>, target: &Target) -> Result<Plan, Failure> {
    let ids = visit.query.ids()?;
    if !(1..=CHOSEN_MAX).contains(&ids.len()) {
        return Err(Failure::Invalid(format!("go back and select between 1 and {CHOSEN_MAX} dead letters")));
    }
    let report = visit.user.policy(target.policy(), 0).await?;
    let found = policies::letters(visit.user, &report, policies::only(&ids, target.letters())).await?;
    if found.letters.is_empty() {
        let preview =
            vec![Block::Empty(sentence("the group no longer has any of the selected dead letters"))];
        return Ok(Plan { target: None, preview, offer: None });
    }
    let (verb, meaning, confirmation) = match action {
        LetterAction::Redrive => {
            ("Redrive", "their jobs return to this group, with a new delivery count", Confirmation::Button)
        }
        LetterAction::Discard => (
            "Discard",
            "the dead letters are deleted permanently",
            Confirmation::Checkbox("These jobs need no further processing"),
        ),
    };
    let button = format!("{verb} {}", counted(found.letters.len() as u64, "dead letter", "dead letters"));
    let blocks = vec![Block::Text(sentence(meaning)), Block::Grid(letters::table(visit, target, &found))];
    let parameters = target.parameters().with_all("id", ids.iter().map(ToString::to_string));
    let change = PolicyChange::Chosen { target: target.policy(), action, ids };
    Preview { confirmation, ..Preview::new(change, parameters, &button, blocks) }.offer(visit).await
}

fn default_of(visit: &Visit<'_>, pattern: &Text) -> Result<Option<Options>, Failure> {
    let mut rows = visit.user.default_policies()?.rows.into_iter();
    Ok(rows.find(|row| row.pattern == *pattern).map(|row| row.options))
}

fn matching(pattern: &Text, rest: &str) -> Block {
    Block::Text(spans!["Streams that match ", Span::Code(name(pattern)), rest])
}

async fn set_default(visit: &Visit<'_>) -> Result<Plan, Failure> {
    let (is_new, pattern) = (visit.query.flag("new")?, visit.query.text("pattern").unwrap_or_default());
    let before = default_of(visit, &pattern)?.unwrap_or_default();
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
    let form = policy_form::with_inputs(form, &current, visit.query).button("Preview");
    let form = vec![introduction, Block::Text(sentence(tips)), Block::Form(form)];
    let preview = async {
        let changed = policy_form::changed(&current, visit.query)?;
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
    form_or_preview(PolicyAction::SetDefault, visit, form, preview).await
}

async fn remove_default(visit: &Visit<'_>) -> Result<Plan, Failure> {
    let pattern = visit.query.text("pattern").unwrap_or_default();
    let options = default_of(visit, &pattern)?.ok_or_else(|| policies::no_default(&pattern))?;
    let blocks = vec![
        matching(&pattern, ", and their groups, no longer get this. Those that exist keep their policies."),
        Block::Text(policy::in_line(&options)),
    ];
    let parameters = Parameters::default().with("pattern", &pattern);
    Preview::new(PolicyChange::RemoveDefault { pattern }, parameters, "Remove the default", blocks)
        .offer(visit)
        .await
}
