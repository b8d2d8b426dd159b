//! Reads values in pages: from a file, or with commands that both Redis 5 and Rivermark have.
//!
//! No command limits a page in bytes. So MEMORY USAGE decides how many values are read at once, and the pages of a large value
//! start with one member and grow as far as the members before them allow.

use redis::{Cmd, Value};
use rivermark_types::limits::COMMAND_BYTES_MAX;
use tokio::sync::SemaphorePermit;

use super::contents::{
    Contents, Found, Kind, Member, PAGE_BYTES, PAGE_MEMBERS_MAX, SMALL_VALUE_BYTES, add_deadlines,
    ensure_fits,
};
use crate::fault::{Fault, Result, if_supported};
use crate::job::Job;
use crate::model::{ApproxTime, Key, bytes, count, integer, list, text, tuple};
use crate::read;
use crate::server::Server;
use crate::source::{Dump, FilePages, Source};

#[derive(Clone, Copy)]
pub(crate) enum Side<'a> {
    Server(ServerSide<'a>),
    File(&'a Job<'a>, &'a Dump),
}

#[derive(Clone, Copy)]
pub(crate) struct ServerSide<'a> {
    job: &'a Job<'a>,
    server: &'a Server,
    is_source: bool,
}

/// With the permit for its memory. Each side has its own permits, and the source's is taken first, so nobody waits in a circle.
pub(crate) type Loaded<'a> = (Found, Option<SemaphorePermit<'a>>);

impl<'a> Side<'a> {
    pub fn source(job: &'a Job<'a>) -> Self {
        match &job.source {
            Source::Live(live) => Self::Server(ServerSide { job, server: &live.server, is_source: true }),
            Source::Dump(dump) => Self::File(job, dump),
        }
    }

    pub fn target(job: &'a Job<'a>) -> Self {
        Self::Server(ServerSide { job, server: &job.target, is_source: false })
    }

    pub async fn load(self, key: &Key) -> Result<Loaded<'a>> {
        match self {
            Self::Server(side) => side.load(key).await,
            Self::File(job, dump) => Box::pin(load_from_file(job, dump, key)).await,
        }
    }

    pub fn pages<'k>(self, key: &'k Key, kind: Kind) -> Result<Pages<'a, 'k>> {
        Ok(match self {
            Self::Server(side) => Pages::Server(side.pages(key, kind)),
            Self::File(job, dump) => Pages::File { job, key, kind, pages: Box::new(dump.value_pages(key)?) },
        })
    }
}

async fn load_from_file<'a>(job: &'a Job<'a>, dump: &'a Dump, key: &Key) -> Result<Loaded<'a>> {
    let Some(stored) = dump.value(key) else {
        return Ok((if dump.has(key) { Found::OtherType } else { Found::Nothing }, None));
    };
    let size = stored.location.bytes as usize;
    if stored.kind() == Kind::String {
        ensure_fits(key, Kind::String, size)?;
    }
    // The file has it packed and compressed.
    let permit = job.reserve_entry_bytes(size.saturating_mul(4).min(2 * PAGE_BYTES)).await;
    let mut contents = Contents::new(stored.kind(), stored.deadline);
    let mut pages = Side::File(job, dump).pages(key, stored.kind())?;
    while let Some(page) = pages.next().await? {
        contents.add(page);
    }
    Ok((Found::at_source(contents), Some(permit)))
}

pub(crate) enum Pages<'a, 'k> {
    Server(ServerPages<'a, 'k>),
    File { job: &'a Job<'a>, key: &'k Key, kind: Kind, pages: Box<FilePages<'a>> },
}

impl Pages<'_, '_> {
    pub async fn next(&mut self) -> Result<Option<Vec<Member>>> {
        match self {
            Self::Server(pages) => pages.next().await,
            Self::File { job, key, kind, pages } => {
                let Some(page) = pages.next(job.page_bytes())? else { return Ok(None) };
                ensure_fits(key, *kind, page.iter().map(Member::bytes).max().unwrap_or(0))?;
                job.throttle(page.iter().map(Member::bytes).sum()).await;
                Ok(Some(page))
            }
        }
    }
}

impl<'a> ServerSide<'a> {
    /// A value of the source fails if the target could not take it.
    async fn load(self, key: &Key) -> Result<Loaded<'a>> {
        let ([kind, time_to_live], now, size) = self.describe(key).await?;
        let name = text(kind)?;
        let time_to_live = integer(time_to_live)?;
        let Some(kind) = Kind::from_name(name.as_bytes()).filter(|_| time_to_live != -2) else {
            return Ok((
                if time_to_live == -2 || name == "none" { Found::Nothing } else { Found::OtherType },
                None,
            ));
        };
        // A string can have 512 MiB, and is not worth fetching then. Its allocation may be somewhat larger than it is.
        if let Some(size) =
            size.filter(|size| self.is_source && kind == Kind::String && *size > 2 * COMMAND_BYTES_MAX)
        {
            ensure_fits(key, kind, size)?;
        }
        let mut contents = Contents::new(kind, read::deadline(self.server, key, now, time_to_live).await?);
        let weight = size.unwrap_or(SMALL_VALUE_BYTES).min(2 * PAGE_BYTES);
        let permit = match self.is_source {
            true => self.job.reserve_entry_bytes(weight).await,
            false => self.job.reserve_target_bytes(weight).await,
        };
        let mut pages = self.pages(key, kind);
        if size.is_some_and(|size| size < SMALL_VALUE_BYTES) {
            pages.count = PAGE_MEMBERS_MAX;
        }
        while let Some(page) = pages.next().await? {
            contents.add(page);
        }
        let found = if self.is_source {
            Found::at_source(contents)
        } else {
            contents.complete().map_or(Found::Nothing, Found::Value)
        };
        Ok((found, Some(permit)))
    }

    /// The replies to TYPE and PTTL, their time, and the estimated size.
    async fn describe(self, key: &Key) -> Result<([Value; 2], ApproxTime, Option<usize>)> {
        if self.server.has_memory_usage.get() {
            let commands = ["TYPE", "PTTL", "MEMORY USAGE"].map(|words| key.command(words));
            if let Some((now, [kind, time_to_live, size])) =
                if_supported(self.server.query_all(key, commands).await)?
            {
                return Ok(([kind, time_to_live], now, count(size).ok().map(|size| size as usize)));
            }
        }
        let (now, replies) =
            self.server.query_all(key, ["TYPE", "PTTL"].map(|words| key.command(words))).await?;
        self.server.has_memory_usage.set(false);
        Ok((replies, now, None))
    }

    fn pages<'k>(self, key: &'k Key, kind: Kind) -> ServerPages<'a, 'k> {
        ServerPages { side: self, key, kind, cursor: Some(b"0".to_vec()), position: 0, count: 1 }
    }

    async fn with_deadlines(self, key: &Key, kind: Kind, members: Vec<Member>) -> Result<Vec<Member>> {
        if members.is_empty() || !self.server.may_have_deadlines(kind) {
            return Ok(members);
        }
        let members = match self.server.query_timed(key, times_to_live(key, kind, &members)).await {
            Ok((now, reply)) => add_deadlines(members, now, reply)?,
            Err(fault) if fault.is_about_command() => {
                let Server { field_deadline_refusal, member_deadline_refusal, .. } = self.server;
                let _ = if kind == Kind::Set { member_deadline_refusal } else { field_deadline_refusal }
                    .set(fault);
                members
            }
            Err(fault) => return Err(fault),
        };
        if self.is_source && kind == Kind::Set && members.iter().any(|member| member.deadline.is_some()) {
            return Err(Fault::StreamRefused(
                "members of the set expire, and would stay for ever in a copy. Remove their deadlines with SPERSIST, or skip the key \
                 with --exclude"
                    .to_owned(),
            ));
        }
        Ok(members)
    }
}

/// For the fields of a hash, or the members of a set.
pub(super) fn times_to_live(key: &Key, kind: Kind, fields: &[Member]) -> Cmd {
    let (name, option) = if kind == Kind::Set { ("SPTTL", "MEMBERS") } else { ("HPTTL", "FIELDS") };
    let mut command = key.command(name);
    command.arg(option).arg(fields.len());
    for field in fields {
        command.arg(&field.name);
    }
    command
}

pub(crate) struct ServerPages<'a, 'k> {
    side: ServerSide<'a>,
    key: &'k Key,
    kind: Kind,
    /// `None` at the end. Only hashes and sets use its contents.
    cursor: Option<Vec<u8>>,
    position: usize,
    count: usize,
}

impl ServerPages<'_, '_> {
    fn command(&self, cursor: &[u8]) -> Cmd {
        let key = self.key;
        let range = (self.position, self.position + self.count - 1);
        match self.kind {
            Kind::String => key.command("GET"),
            Kind::Hash => key.command("HSCAN").arg(cursor).arg("COUNT").arg(self.count).take(),
            Kind::Set => key.command("SSCAN").arg(cursor).arg("COUNT").arg(self.count).take(),
            Kind::SortedSet => key.command("ZRANGE").arg(range).arg("WITHSCORES").take(),
            Kind::List => key.command("LRANGE").arg(range).take(),
        }
    }

    async fn next(&mut self) -> Result<Option<Vec<Member>>> {
        let Some(cursor) = self.cursor.take() else { return Ok(None) };
        let ServerSide { job, server, is_source } = self.side;
        let reply = loop {
            match server.query(self.key, self.command(&cursor)).await {
                // Rivermark refuses a reply that is too large.
                Err(Fault::StreamRefused(_)) if self.count > 1 => self.count = 1,
                reply => break reply?,
            }
        };
        let parse = |items| Member::parse_all(self.kind, items, self.position);
        let (page, next) = match self.kind {
            Kind::String if reply == Value::Nil => (Vec::new(), None),
            Kind::String => (parse(vec![reply])?, None),
            Kind::Hash | Kind::Set => {
                let [next, items] = tuple(reply)?;
                (parse(list(items)?)?, Some(bytes(next)?).filter(|next| next != b"0"))
            }
            Kind::SortedSet | Kind::List => {
                let page = parse(list(reply)?)?;
                let is_full = page.len() == self.count;
                (page, is_full.then_some(cursor))
            }
        };
        let size = page.iter().map(Member::bytes).sum();
        let largest = page.iter().map(Member::bytes).max();
        if is_source {
            ensure_fits(self.key, self.kind, largest.unwrap_or(0))?;
            job.throttle(size).await;
        }
        let fitting = (job.page_bytes() * page.len()).checked_div(size).unwrap_or(PAGE_MEMBERS_MAX);
        self.count = fitting.clamp(1, (4 * self.count).min(PAGE_MEMBERS_MAX));
        let page = self.side.with_deadlines(self.key, self.kind, page).await?;
        self.cursor = next;
        self.position += page.len();
        Ok(Some(page))
    }
}
