//! Audits: a single client does everything to a stream that can change the accounts of its groups.

mod choices;
mod session;
mod views;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, bail};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rivermark_checkers::accounts::{Action, Audit, Certainty, DeadLetter, Ownership, Step, View};
use rivermark_resp::Reply as Wire;
use rivermark_types::EntryId;
use rivermark_workload::replies::{id, single_stream_entries};
use rivermark_workload::{QueueOptions, Session, Words, words};
use tokio::time::sleep;

use self::choices::{Choice, Chooser};
use self::session::{Executed, GuardedSession};
pub use self::views::AUDITED_GROUPS;

/// A group remembers only so many names of its dead letters.
const NAMES_MAX: usize = 24;
/// A REDRIVE takes nothing while the outbox is full, or the stream has damaged entries.
const REDRIVE_ATTEMPTS_MAX: u32 = 60;
const REDRIVE_PAUSE: Duration = Duration::from_millis(500);
/// How the errors begin that ORDERFIELD and FILTER may cause.
const REFUSALS: [&str; 3] =
    ["ERR NOACK cannot", "ERR entries are queued", "ERR the stream is being imported"];

pub struct Auditor {
    audit: Rc<RefCell<Audit>>,
    session: GuardedSession,
    chooser: Chooser,

    /// The stream moves between these, and each has a dead-letter stream.
    prefixes: [String; 2],
    pause_ms_max: u64,
}

impl Auditor {
    /// Auditors with odd numbers also restore their stream, and those from 2 on import it.
    pub fn new(options: &QueueOptions<'_>, number: u32) -> Self {
        let prefixes = [number, number + 1].map(|tag| format!("{}audit-{number}", (options.prefix)(tag)));
        let dead = [0, 1].map(|index| format!("{}:dead-{index}", prefixes[index]));
        let key = format!("{}:0", prefixes[0]);
        Self {
            audit: Rc::new(RefCell::new(Audit { keys: vec![key.clone()], ..Audit::default() })),
            session: GuardedSession::new(Session::new(
                &options.recorder,
                Rc::clone(&options.nodes),
                number.into(),
            )),
            chooser: Chooser::new(options.seed, key, dead, number),

            prefixes,
            pause_ms_max: options.pause_ms_max,
        }
    }

    /// With paths, one of the keys of each entry is in JSON.
    pub fn with_paths(mut self, has_paths: bool) -> Self {
        self.chooser.has_paths = has_paths;
        self
    }

    #[must_use]
    pub fn with_memory_limit(self, has_limit: bool) -> Self {
        self.audit.borrow_mut().may_lack_memory = has_limit;
        self
    }

    /// What it records, which stays available if the run fails.
    pub fn audit(&self) -> Rc<RefCell<Audit>> {
        Rc::clone(&self.audit)
    }

    /// Works until `is_over`. Then it removes the policies, so that no further dead letter sets out.
    ///
    /// # Errors
    /// If a command gets a reply that no fault explains.
    pub async fn run(&mut self, is_over: impl Fn() -> bool) -> Result<()> {
        for command in self.chooser.creation() {
            self.session.repeat(&command, &["BUSYGROUP"]).await?;
        }
        self.observe(&[], Action::Other, Certainty::WithTimers).await?;
        while !is_over() {
            match self.chooser.random.random_range(0..50) {
                0 => self.rename().await?,
                1..5 => self.handle_dead_letters().await?,
                _ => {
                    let choice = self.chooser.next();
                    self.apply(choice).await?;
                }
            }
            sleep(Duration::from_millis(self.chooser.random.random_range(0..self.pause_ms_max))).await;
        }
        for choice in self.chooser.ending() {
            while !self.apply(choice.clone()).await? {}
        }
        Ok(())
    }

    /// Reads the final state. No message between shards may be in transit.
    ///
    /// # Errors
    /// If the cluster does not serve.
    pub async fn settle(&mut self) -> Result<()> {
        self.observe(&[], Action::Other, Certainty::WithTimers).await?;
        let mut all = Vec::new();
        for dead in self.chooser.dead.clone() {
            all.extend(self.dead_letters(&dead).await?.into_iter().map(|(_, letter)| letter));
        }
        self.audit.borrow_mut().dead_letters = Some(all);
        Ok(())
    }

    /// Sends a command between two views. Returns whether it was executed.
    async fn apply(&mut self, (command, mut action): Choice) -> Result<bool> {
        let key = self.chooser.key.clone();
        let reads = views::commands(&key);
        let all = [&reads, std::slice::from_ref(&command), &reads].concat();
        let replies = match self.session.execute(&format!("{key}:guard"), &all).await? {
            Executed::No => return Ok(false),
            Executed::Full => {
                return self.observe(&command, Action::Full, Certainty::WithTimers).await.map(|()| false);
            }
            Executed::WithoutReply => {
                if action == Action::Dump {
                    action = Action::Other;
                }
                return self.observe(&command, action, Certainty::ReplyLost).await.map(|()| true);
            }
            Executed::Yes(replies) => replies,
        };
        match (&replies[reads.len()], &mut action) {
            (Wire::Error(error), Action::Add { .. }) if error.starts_with("FULL") => action = Action::Full,
            (Wire::Error(error), _) if REFUSALS.iter().any(|it| error.starts_with(it)) => {
                action = Action::Refused
            }
            (Wire::Error(error), _) => bail!("{}: {error}", session::text(&command)),
            (Wire::Bulk(dump), Action::Dump) => self.chooser.dump = Some(dump.clone()),
            (reply, Action::Read { delivered, .. }) => {
                let entries = single_stream_entries(reply, &key).map(Wire::items).unwrap_or_default();
                *delivered = Some(entries.iter().filter_map(|entry| id(entry.items().first()?)).collect());
            }
            _ => {}
        }
        self.record(&[], Action::Other, Certainty::WithTimers, views::parse(&replies[..reads.len()])?);
        self.record(&command, action, Certainty::Isolated, views::parse(&replies[reads.len() + 1..])?);
        Ok(true)
    }

    /// No name is used twice, so a repeated RENAME does nothing.
    async fn rename(&mut self) -> Result<()> {
        let count = self.audit.borrow().keys.len();
        if count == NAMES_MAX {
            return Ok(());
        }
        let new = format!("{}:{count}", self.prefixes[self.chooser.random.random_range(0..2)]);
        let command = words(&["RENAME", &self.chooser.key, &new]);
        self.audit.borrow_mut().keys.push(new.clone());
        self.session.repeat(&command, &["ERR no such key"]).await?;
        self.chooser.key = new;
        self.observe(&command, Action::Rename, Certainty::WithTimers).await
    }

    /// Discards a dead letter, or redrives some.
    async fn handle_dead_letters(&mut self) -> Result<()> {
        let dead = self.chooser.dead[self.chooser.random.random_range(0..2)].clone();
        let mut letters = self.dead_letters(&dead).await?;
        let Chooser { random, view, key, restores, is_importing, .. } = &mut self.chooser;
        let Some(&(first, DeadLetter { group, job, .. })) = letters.choose(random) else { return Ok(()) };
        if *is_importing || view.groups[group].ownership == Ownership::NoPolicy || random.random_ratio(1, 6) {
            let command = words(&["XDEL", &dead, &first.to_string()]);
            self.session.repeat(&command, &[]).await?;
            return self.observe(&command, Action::Discard { group, job }, Certainty::WithTimers).await;
        }
        let is_by_count = !*restores && random.random_ratio(1, 3);
        letters.retain(|(id, letter)| letter.group == group && (is_by_count || *id >= first));
        letters.truncate(random.random_range(1..=3));
        let ids: Vec<EntryId> = letters.iter().map(|(id, _)| *id).collect();
        let redrive = |option| {
            words(&[
                "XGROUP",
                "REDRIVE",
                key,
                AUDITED_GROUPS[group],
                "FROM",
                &dead,
                option,
                &ids.len().to_string(),
            ])
        };
        let by_count = redrive("COUNT");
        let by_ids = choices::with_ids(redrive("IDS"), &ids);
        let may_repeat = is_by_count && !matches!(self.session.send(&by_count).await, Some(Wire::Integer(_)));
        let left = self.redrive(&by_ids, &dead, &ids).await?;
        let jobs =
            letters.iter().filter(|(id, _)| !left.contains(id)).map(|(_, letter)| letter.job).collect();
        self.observe(&by_ids, Action::Redrive { group, jobs, may_repeat }, Certainty::WithTimers).await
    }

    /// Returns the dead letters that the group has not found. Only a restore excuses that.
    async fn redrive(&mut self, command: &Words, dead: &str, ids: &[EntryId]) -> Result<Vec<EntryId>> {
        for _ in 0..REDRIVE_ATTEMPTS_MAX {
            self.session.repeat(command, &["ERR"]).await?;
            let present = self.dead_letters(dead).await?.into_iter().map(|(id, _)| id);
            let left: Vec<EntryId> = present.filter(|id| ids.contains(id)).collect();
            if self.chooser.restores || left.is_empty() {
                return Ok(left);
            }
            sleep(REDRIVE_PAUSE).await;
        }
        bail!("{} does not find its dead letters", session::text(command))
    }

    async fn dead_letters(&mut self, dead: &str) -> Result<Vec<(EntryId, DeadLetter)>> {
        views::dead_letters(&self.session.repeat(&words(&["XRANGE", dead, "-", "+"]), &[]).await?)
    }

    async fn observe(&mut self, command: &[Vec<u8>], action: Action, certainty: Certainty) -> Result<()> {
        let replies = self.session.read(&views::commands(&self.chooser.key)).await?;
        self.record(command, action, certainty, views::parse(&replies)?);
        Ok(())
    }

    fn record(&mut self, command: &[Vec<u8>], action: Action, certainty: Certainty, view: View) {
        if matches!(action, Action::BeginImport | Action::EndImport) {
            self.chooser.is_importing = action == Action::BeginImport;
        }
        self.chooser.view.clone_from(&view);
        let step = Step {
            time_ns: self.session.replied_ns,
            command: session::text(command),
            action,
            certainty,
            view,
        };
        self.audit.borrow_mut().steps.push(step);
    }
}
