//! Shows a plan, checks its confirmation, and carries it out.

use rivermark_inspect::policy::PolicyChange;
use rivermark_inspect::{CommandReply, Failure, Id, Parameters, Preview, Text};

use super::plan::{Confirmation, Plan, ProposedChange, Work, words};
use super::{add, client, cluster, consumer, cut, delete, pending, policy, shell};
use crate::backend::Operation;
use crate::context::{Action, RequestContext, Target};
use crate::html::{Banner, Block, Form, Input, Line, Page, Section, Span, Tone, counted, spans};
use crate::policies;

pub struct Dialog<'a> {
    action: Action,
    plan: Plan,
    form: &'a Parameters,
}

impl<'a> Dialog<'a> {
    /// Changes nothing. `form` is empty until the user has submitted it.
    pub async fn prepare(context: &RequestContext<'_>, form: &'a Parameters) -> Result<Self, Failure> {
        let word = context.query.word("do").unwrap_or_default();
        let action = Action::find(&word).ok_or_else(|| format!("the console has no action `{word}`"))?;
        let plan = match action {
            Action::Add => add::plan(context, form).await,
            Action::Policy(action) => policy::plan(action, context, form).await,
            Action::Move | Action::Trim => cut::plan(action, context).await,
            Action::ClaimAll | Action::RemoveConsumer => consumer::plan(action, context, form).await,
            Action::DeleteStream | Action::DeleteGroup | Action::DeleteEntries => {
                delete::plan(action, context).await
            }
            Action::DeleteValue => delete::plan_for_value(context).await,
            Action::Lead | Action::Drain => cluster::plan(action, context).await,
            Action::CloseClient => client::plan(context).await,
            Action::SendAgain | Action::Release | Action::Reassign | Action::Acknowledge => {
                pending::plan(action, context, form).await
            }
        }?;
        Ok(Self { action, plan, form })
    }

    /// The preview as text, for a change that is one command.
    pub fn into_preview(self) -> Result<Preview, Failure> {
        // What comes before a form explains that form.
        let blocks =
            self.plan.preview.rsplit(|block| matches!(block, Block::Form(_))).next().unwrap_or_default();
        let lines: Vec<String> = blocks.iter().flat_map(Block::plain_lines).collect();
        match self.plan.offer.map(|offer| offer.work).transpose()? {
            Some(Work::Command(_, command)) => Ok(Preview { lines, command }),
            None if self.action == Action::RemoveConsumer => Err(Failure::Missing(lines.join(" "))),
            None if !lines.is_empty() => Err(Failure::Invalid(lines.join(" "))),
            _ => Err(Failure::Invalid(format!(
                "there is no preview of `{}` with these parameters",
                self.action.word()
            ))),
        }
    }

    pub fn page(self, token: &str) -> Page {
        let mut page = self.empty_page("Cancel");
        let form = self.plan.offer.map(|offer| Block::Form(form(self.action, offer, token)));
        page.sections.push(Section::new("", self.plan.preview.into_iter().chain(form)));
        page
    }

    /// Returns the page with the result, or `None` if the user is not done with the form yet.
    pub async fn submit(&self, context: &RequestContext<'_>) -> Result<Option<Page>, Failure> {
        if add::wants_more_fields(self.form) {
            return Ok(None);
        }
        let Some(offer) = &self.plan.offer else {
            return Ok(None);
        };
        let typed = self.form.word("confirm").unwrap_or_default();
        match &offer.confirmation {
            Confirmation::Checkbox(_) if typed.is_empty() => {
                Err("nothing was changed: tick the box to confirm".to_owned())
            }
            Confirmation::TypedText(what, value) if typed != value.trim() => {
                Err(format!("nothing was changed: type {what} to confirm"))
            }
            _ => Ok(()),
        }?;
        let mut run = CommandRunner { context, lines: Vec::new() };
        let result = match offer.work.as_ref().map_err(String::clone)? {
            Work::Claim(claim) => claim.run(context, &mut run.lines).await?,
            Work::Command(target, command) => {
                Banner::new(Tone::Good, self.result(target, run.command(target, command).await?))
            }
            Work::SendAgain(target, ids) => run.send_again(target, ids).await?,
            Work::Policy(change) => run.policy(change).await?,
            Work::Operation(operation) => run.operation(*operation).await?,
            Work::CloseClient(connection) => client::close(context, connection, &mut run.lines).await?,
        };
        let mut page = Page { banners: vec![result], ..self.empty_page("Back") };
        match (self.action, &self.plan.target) {
            (Action::DeleteStream, _) => page.actions = spans![Span::link("Back", "streams")],
            (Action::DeleteValue, _) => page.actions = spans![Span::link("Back", "keys")],
            (Action::DeleteGroup, Some(target)) => {
                page.actions = spans![Span::link("Back", target.whole().href())]
            }
            _ => {}
        }
        if !run.lines.is_empty() {
            page.sections.push(Section::new("Equivalent commands", [Block::Code(run.lines.join("\n"))]));
        }
        Ok(Some(page))
    }

    fn empty_page(&self, exit_label: &str) -> Page {
        let (subtitle, back) = match &self.plan.target {
            Some(target) if target.group.is_some() => {
                (spans!["Group ", target.link(), " of ", target.stream_label()], target.href())
            }
            Some(target) if self.action == Action::DeleteValue => {
                (spans!["Key ", target.link()], target.href())
            }
            Some(target) => (spans!["Stream ", target.link()], target.href()),
            None if self.action == Action::CloseClient => (spans![], "clients".to_owned()),
            None => (spans![], "./".to_owned()),
        };
        let back = match self.action {
            Action::Policy(action) => policy::exit_href(action, self.plan.target.as_ref()),
            _ => back,
        };
        Page { subtitle, actions: spans![Span::link(exit_label, back)], ..Page::dialog(self.action.label()) }
    }

    fn result(&self, target: &Target, reply: CommandReply) -> Line {
        let entries = match reply {
            CommandReply::Added(id) => {
                return spans!["Added the entry ", Span::Link(id.to_string(), target.entry_href(id)), "."];
            }
            other => counted(other.count(), "entry", "entries"),
        };
        spans![match self.action {
            Action::Release => format!("Released {entries}."),
            Action::Reassign => format!("Handed {entries} over."),
            Action::Acknowledge => format!("Acknowledged {entries}."),
            Action::RemoveConsumer => format!("Removed the consumer, which held {entries}."),
            Action::Trim => format!("Trimmed {entries}."),
            Action::DeleteEntries => format!("Deleted {entries}."),
            Action::DeleteStream => "Deleted the stream.".to_owned(),
            Action::DeleteValue => "Deleted the value.".to_owned(),
            Action::DeleteGroup => "Deleted the group.".to_owned(),
            _ => "Moved the group.".to_owned(),
        }]
    }
}

fn form(action: Action, offer: ProposedChange, token: &str) -> Form {
    let confirmation = match offer.confirmation {
        Confirmation::Button => None,
        Confirmation::Checkbox(label) => Some(Input::new("checkbox", "confirm", label)),
        Confirmation::TypedText(what, value) => {
            Some(Input::new("text", "confirm", &format!("To confirm, type {what}: {value}")))
        }
    };
    let mut form = Form::post(&action.href(offer.parameters), token).button(&offer.button);
    form.is_dangerous = confirmation.is_some();
    let form = offer.inputs.into_iter().chain(confirmation).fold(form, Form::input);
    if action == Action::Add { form.choice("More fields", "more") } else { form }
}

/// Runs commands, and records the equivalent shell command for each.
struct CommandRunner<'a> {
    context: &'a RequestContext<'a>,
    lines: Vec<String>,
}

impl CommandRunner<'_> {
    async fn command(&mut self, target: &Target, command: &[Text]) -> Result<CommandReply, Failure> {
        self.lines.push(shell::line(&self.context.backend.redis_cli(), target.db, command));
        self.context.user.run(target.db, command).await
    }

    /// Adds before it acknowledges, so that an interruption loses nothing. Repeating it continues where it stopped.
    async fn send_again(&mut self, target: &Target, ids: &[Id]) -> Result<Banner, Failure> {
        let mut sent = 0;
        let mut handled = 0;
        let mut deleted = 0;
        for id in ids {
            let found = self.context.user.ask(target.whole_entry(*id)).await?;
            if !found.gaps.is_empty() {
                let message = format!(
                    "the shard has no leader. {sent} of {} were sent; try again to send the rest",
                    ids.len()
                );
                return Err(Failure::Unavailable(message));
            }
            match found.entries.first() {
                None => handled += 1,
                Some(entry) if entry.fields.is_empty() => deleted += 1,
                Some(entry) => {
                    self.command(
                        target,
                        &add::xadd(target, &format!("{} {id}", target.href()), &entry.fields),
                    )
                    .await?;
                    self.command(target, &words("XACK", target, [id.to_string()])).await?;
                    sent += 1;
                }
            }
        }
        let mut lines = [
            (sent, "sent again."),
            (handled, "already sent again or acknowledged."),
            (deleted, "deleted from the stream, which leaves nothing to send."),
        ]
        .into_iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, what)| spans![counted(count, "entry was ", "entries were "), what]);
        let banner =
            Banner::new(if deleted > 0 { Tone::Warn } else { Tone::Good }, lines.next().unwrap_or_default());
        Ok(lines.fold(banner, Banner::line))
    }

    async fn policy(&mut self, change: &PolicyChange) -> Result<Banner, Failure> {
        let result = policies::apply(self.context.user, change).await?;
        let redis_cli = self.context.backend.redis_cli();
        self.lines.extend(
            result.commands.iter().map(|command| shell::line(&redis_cli, policies::db(change), command)),
        );
        Ok(Banner::new(Tone::Good, policy::result(change, &result)))
    }

    async fn operation(&mut self, operation: Operation) -> Result<Banner, Failure> {
        self.context.user.operate(operation).await?;
        let (headline, arguments) = match operation {
            Operation::Lead { shard, node } => (
                format!("Node {node} is taking over shard {shard}."),
                format!("transfer-leader {shard} {node}"),
            ),
            Operation::Drain { node } => (format!("Node {node} is being drained."), format!("drain {node}")),
        };
        self.lines.push(format!("rivermark cluster {arguments}"));
        Ok(Banner::new(Tone::Good, spans![headline]).line(spans![Span::link("Watch the progress", "./")]))
    }
}
