//! `rivermark add`.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use ring::digest;
use rivermark_input::fields::{self, Fields};
use rivermark_inspect::{
    COMMANDS_MAX, CommandReply, CommandsRequest, Id, ListRequest, Listing, LoadBatch, StreamColumn,
    StreamRow, Text,
};
use rivermark_output::gaps::{Gap, Gaps};
use rivermark_output::human::count;
use rivermark_output::{say, say_err};
use rivermark_types::glob::glob_matches;

use super::arguments::AddArguments;
use super::input::{Source, open};
use super::send_all;
use crate::client::{Client, Failure};
use crate::inspect::Verdict;
use crate::table::ReportFormat;

/// A batch is sent once it has this size.
const BATCH_BYTES: usize = 1 << 20;
/// Together with the timeout of a request, this stays within the 100 s for which a stream remembers idempotent ids.
const RETRY_FOR: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

pub async fn run(client: &Client, arguments: &AddArguments) -> anyhow::Result<Verdict> {
    warn_of_likely_mistakes(arguments);
    ensure!(
        arguments.idempotent_id.as_ref().is_none_or(|id| !id.0.is_empty()),
        "--idempotent-id is empty: give it a text"
    );
    let mut producer = Producer {
        client,
        arguments,
        name: format!("cli-{:016x}", rand::random::<u64>()),
        added: 0,
        copies: HashMap::new(),
        last_ids: BTreeMap::new(),
        repeated: 0,
        skipped: 0,
        gaps: Gaps::default(),
        load: arguments.idempotent_id.as_ref().map(|id| LoadBatch {
            load: digest_of([id.as_ref()]) as u64,
            run: rand::random(),
            accepted: 0,
        }),
        accepted: BTreeMap::new(),
        destination: (arguments.stream.db, arguments.stream.name.clone()),
    };
    let result = if arguments.fields.is_empty() {
        producer.add_all(open(arguments)?).await
    } else {
        producer.add(vec![fields::parse_words(&arguments.fields).map_err(anyhow::Error::msg)?]).await
    };
    if producer.repeated > 0 {
        // The count misses delayed entries, and those that a concurrent run has added.
        let bound = if producer.repeated < producer.added { "at least " } else { "" };
        say_err!(
            "rivermark: not added again, because of --idempotent-id: {bound}{} of {}",
            count(producer.repeated),
            count(producer.added)
        );
    }
    let Producer { added, repeated, skipped, mut gaps, .. } = producer;
    if result.is_err() && added > 0 && gaps.is_empty() {
        gaps.add_at_least(Gap::Entries, 1, || format!("entry {} of the input, and all after it", added + 1));
    }
    if skipped > 0 {
        let line = "skipped, because they were saved from other streams";
        if arguments.saved {
            say_err!("rivermark: {line}: {}. To add all, write '*' --saved", count(skipped));
        } else {
            gaps.add_many(Gap::Entries, skipped, || format!("{line}: {}", count(skipped)));
            gaps.advise(
                Gap::Entries,
                "To add all, write '*' --saved. To add only those of this stream, add --saved",
            );
        }
    }
    if arguments.stream.format == ReportFormat::Json && !gaps.is_empty() {
        say!("{}", serde_json::json!({ "gaps": gaps.json() }));
    }
    let verdict = gaps.conclude(|line| say_err!("{line}"));
    match added {
        0 if result.is_ok() && skipped == 0 => say_err!("rivermark: the input has no entries"),
        _ if added == repeated => result?,
        _ => result.with_context(|| format!("stopped after adding {}", count(added - repeated)))?,
    }
    verdict?;
    Ok(Verdict::Done)
}

fn warn_of_likely_mistakes(AddArguments { stream, fields, .. }: &AddArguments) {
    if stream.name.0.contains(&b'=') {
        say_err!(
            "rivermark: warning: `{}` is taken as the name of the stream, which comes before the fields",
            stream.name
        );
    }
    for field in fields.iter().map(Text::to_string) {
        if field.split_once("=@").is_some_and(|(_, file)| Path::new(file).is_file()) {
            say_err!(
                "rivermark: warning: `{field}` is stored as it is typed. For the text of a file, write NAME=\"$(cat FILE)\""
            );
        }
    }
}

/// `None` if the stream does not exist, or the user may not list it.
///
/// # Errors
/// [`Failure::Unavailable`] unless the leader has responded, because another replica may lack the latest entries.
async fn last_id(client: &Client, (db, stream): &(u8, Text)) -> anyhow::Result<Option<Id>> {
    let request =
        ListRequest::<StreamColumn> { stream: Some(stream.clone()), db: Some(*db), ..ListRequest::default() };
    match client.ask::<Listing<StreamRow>>(&request.path()).await {
        Ok(listing) => match listing.gaps.first() {
            Some(gap) => {
                let reason = format!("the leader of shard {} does not respond: {}", gap.shard, gap.reason);
                Err(Failure::Unavailable(reason).into())
            }
            None => Ok(listing.rows.first().map(|row| row.last_id)),
        },
        Err(error) if is_unavailable(&error) => Err(error),
        Err(_) => Ok(None),
    }
}

fn is_unavailable(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Failure::Unavailable(_)))
}

/// Whether a node of 0.7.0, which cannot read the request, or a cluster that has not finished its upgrade has refused a load.
fn is_too_old(error: &anyhow::Error) -> bool {
    let text = error.to_string();
    text.starts_with("the body must be JSON") || text.starts_with("a load needs cluster version")
}

struct Producer<'a> {
    client: &'a Client,
    arguments: &'a AddArguments,
    /// For IDMP.
    name: String,
    added: u64,
    /// With `--idempotent-id`: how often the input has had each entry, by its digest.
    copies: HashMap<u128, u64>,
    /// With `--idempotent-id`: the last id of each stream before this run. XADD does not say whether it has added an entry or
    /// recognised it, but a recognised one has no later id than this.
    last_ids: BTreeMap<(u8, Text), Option<Id>>,
    repeated: u64,
    /// The saved entries of other streams.
    skipped: u64,
    gaps: Gaps,
    /// `None` without `--idempotent-id`, and once the cluster has turned out to be too old for loads.
    load: Option<LoadBatch>,
    /// How many entries each stream has accepted from this run, as new or as duplicates.
    accepted: BTreeMap<(u8, Text), u64>,
    /// The database and the stream of the current batch.
    destination: (u8, Text),
}

impl Producer<'_> {
    /// Never waits for more input while it holds an entry, because a pipe may stay open for days.
    async fn add_all(&mut self, mut source: Source) -> anyhow::Result<()> {
        while let Some(first) = source.recv().await {
            let mut batch = Vec::new();
            let mut bytes = 0;
            let mut next = Some(first);
            while let Some(Ok(fields)) = next.take_if(|next| next.is_ok()) {
                bytes += fields.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
                match route(self.arguments, fields)? {
                    Some((destination, fields)) => {
                        if destination != self.destination && !batch.is_empty() {
                            self.add(std::mem::take(&mut batch)).await?;
                        }
                        self.destination = destination;
                        batch.push(fields);
                    }
                    None => self.skipped += 1,
                }
                next = (batch.len() < COMMANDS_MAX && bytes < BATCH_BYTES)
                    .then(|| source.try_recv().ok())
                    .flatten();
            }
            if !batch.is_empty() {
                self.add(batch).await?;
            }
            next.transpose()?;
        }
        Ok(())
    }

    async fn add(&mut self, batch: Vec<Fields>) -> anyhow::Result<()> {
        let AddArguments { stream, id, .. } = self.arguments;
        let commands: Vec<_> =
            (self.added..).zip(batch).map(|(number, fields)| self.xadd(number, fields)).collect();
        // A mistyped address should fail at once.
        if self.added == 0 {
            self.client.probe().await?;
        }
        let began = Instant::now();
        let replies = loop {
            match self.send(commands.clone()).await {
                Err(error) if id.is_none() && began.elapsed() < RETRY_FOR && is_unavailable(&error) => {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                Err(error) if error.to_string().starts_with("WRONGTYPE") => {
                    return Err(self.explain(&error.to_string()));
                }
                replies => break replies?,
            }
        };
        let mut refused = Vec::new();
        let mut reason = None;
        let last_before = self.last_ids.get(&self.destination).copied().flatten();
        let last = self.added + replies.len() as u64;
        for (number, reply) in (self.added + 1..).zip(replies) {
            self.added += reply.count();
            *self.accepted.entry(self.destination.clone()).or_default() += reply.count();
            self.repeated += u64::from(matches!(reply, CommandReply::Added(id) if Some(id) <= last_before));
            match (reply, stream.format) {
                (CommandReply::Added(id), ReportFormat::Json) => say!("{}", serde_json::json!({ "id": id })),
                (CommandReply::Added(id), ReportFormat::Table) => say!("{id}"),
                (CommandReply::Error(error), _) => {
                    refused.push(number);
                    reason.get_or_insert(error);
                }
                _ => bail!("the node's response has no id"),
            }
        }
        let Some(reason) = reason else { return Ok(()) };
        let numbers = Vec::from_iter(refused.iter().map(u64::to_string)).join(", ");
        let line = match refused[..] {
            [first, ..] if last - first + 1 == refused.len() as u64 => {
                format!("entry {first} of the input, and all after it")
            }
            _ => format!("of the first {last} entries of the input: {numbers}; and all later ones"),
        };
        self.gaps.add_at_least(Gap::Entries, refused.len() as u64, || line);
        Err(self.explain(&reason))
    }

    fn explain(&self, error: &str) -> anyhow::Error {
        if error.starts_with("WRONGTYPE") {
            anyhow!("{error}: `{}` is not a stream, and `rivermark get` shows its value", self.destination.1)
        } else {
            anyhow!("{error}")
        }
    }

    async fn send(&mut self, commands: Vec<Vec<Text>>) -> anyhow::Result<Vec<CommandReply>> {
        if self.arguments.idempotent_id.is_some() && !self.last_ids.contains_key(&self.destination) {
            self.last_ids.insert(self.destination.clone(), last_id(self.client, &self.destination).await?);
        }
        let accepted = self.accepted.get(&self.destination).copied().unwrap_or(0);
        let load = self.load.map(|load| LoadBatch { accepted, ..load });
        let request = CommandsRequest { db: self.destination.0, commands, load };
        match send_all(self.client, &request).await {
            Err(error) if load.is_some() && is_too_old(&error) => {
                say_err!(
                    "rivermark: warning: until `rivermark cluster finish-upgrade`, the stream recognises these entries only for its \
                     IDMP-DURATION, and a later run adds them again"
                );
                self.load = None;
                send_all(self.client, &CommandsRequest { load: None, ..request }).await
            }
            replies => replies,
        }
    }

    fn xadd(&mut self, number: u64, fields: Fields) -> Vec<Text> {
        let AddArguments { id, idempotent_id, .. } = self.arguments;
        let mut command = vec![Text::of("XADD"), self.destination.1.clone()];
        match (id, idempotent_id) {
            (Some(id), _) => command.push(Text::of(id.to_string())),
            (None, Some(given)) => {
                command.extend(["IDMP", &self.lasting_name(given, &fields), "0", "*"].map(Text::of))
            }
            (None, None) => command.extend(["IDMP", &self.name, &number.to_string(), "*"].map(Text::of)),
        }
        command.extend(fields.into_iter().flat_map(|(name, value)| [Text(name.into()), Text(value.into())]));
        command
    }

    /// A stream remembers only a few ids of each producer, so each entry is a producer of its own. An entry of a file is known by its
    /// fields and not by its line, so the file may also be corrected or extended before it is loaded again.
    fn lasting_name(&mut self, given: &Text, fields: &Fields) -> String {
        let mut parts = vec![given.as_ref()];
        if self.arguments.fields.is_empty() {
            parts.extend(fields.iter().flat_map(|(name, value)| [&name[..], &value[..]]));
        }
        let digest = digest_of(parts);
        let copy = self.copies.entry(digest).or_default();
        *copy += 1;
        format!("cli-{digest:032x}-{copy}")
    }
}

fn digest_of<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u128 {
    let mut hash = digest::Context::new(&digest::SHA256);
    for part in parts {
        hash.update(&(part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    u128::from_be_bytes(*hash.finish().as_ref().first_chunk().expect("it has 32 bytes"))
}

/// The database, the stream and the fields for an object of the input. `None` if `import` has saved it from a stream that is not
/// selected. An entry that was saved, or that `peek` or `consume` printed as JSON, stands for its fields.
fn route(
    AddArguments { stream, saved, .. }: &AddArguments,
    object: Fields,
) -> anyhow::Result<Option<((u8, Text), Fields)>> {
    let named = (stream.db, stream.name.clone());
    let member =
        |wanted: &str| object.iter().find(|(name, _)| name == wanted.as_bytes()).map(|(_, value)| value);
    let origin = member("saved_from").and_then(|json| serde_json::from_slice::<(u8, Text)>(json).ok());
    if let Some((origin, fields)) = origin.zip(member("fields")) {
        let is_selected = if *saved { glob_matches(&stream.name.0, &origin.1.0) } else { origin == named };
        return Ok(is_selected.then_some((origin, parse_fields(fields)?)));
    }
    ensure!(!saved, "the input is not a file that `import` has saved: leave --saved out");
    match ["value_bytes", "fields_left_out", "fields"].map(member) {
        [Some(sizes), Some(left_out), Some(fields)] => {
            let fields = parse_fields(fields)?;
            let sizes: Vec<usize> = serde_json::from_slice(sizes).context("invalid `value_bytes`")?;
            let is_clipped = fields.iter().zip(sizes).any(|((_, value), size)| value.len() < size);
            ensure!(
                !is_clipped && left_out[..] == *b"0",
                "the next entry was shortened for display: export it with `rivermark peek --json`"
            );
            Ok(Some((named, fields)))
        }
        _ => Ok(Some((named, object))),
    }
}

fn parse_fields(json: &[u8]) -> anyhow::Result<Fields> {
    let fields: Vec<(Text, Text)> = serde_json::from_slice(json).context("invalid `fields`")?;
    ensure!(!fields.is_empty(), "the next entry has no fields");
    Ok(fields.into_iter().map(|(name, value)| (name.0.into(), value.0.into())).collect())
}
