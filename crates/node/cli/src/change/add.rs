//! `rivermark add`.

use std::fs::File;
use std::io::{BufReader, IsTerminal, stdin};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use rivermark_input::fields::{self, Fields};
use rivermark_inspect::{COMMANDS_MAX, CommandReply, Text};
use rivermark_output::human::count;
use rivermark_output::{say, say_err};
use tokio::sync::mpsc;

use super::arguments::AddArguments;
use super::send_all;
use crate::client::{Client, Failure};
use crate::inspect::Verdict;
use crate::table::ReportFormat;

/// A batch is sent once it has this size.
const BATCH_BYTES: usize = 1 << 20;
/// Together with the timeout of a request, this stays within the 100 s for which a stream remembers idempotent ids.
const RETRY_FOR: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

type Source = mpsc::Receiver<anyhow::Result<Fields>>;

pub async fn run(client: &Client, arguments: &AddArguments) -> anyhow::Result<Verdict> {
    let mut producer =
        Producer { client, arguments, name: format!("cli-{:016x}", rand::random::<u64>()), added: 0 };
    if !arguments.fields.is_empty() {
        producer.add(vec![fields::parse_words(&arguments.fields).map_err(anyhow::Error::msg)?]).await?;
        return Ok(Verdict::Done);
    }
    let result = producer.add_all(open(arguments.file.as_deref())?).await;
    match producer.added {
        0 if result.is_ok() => say_err!("rivermark: the input has no entries"),
        0 => result?,
        added => result.with_context(|| format!("stopped after adding {}", count(added)))?,
    }
    Ok(Verdict::Done)
}

/// A regular file is checked as a whole first, so that a mistake in it adds nothing.
fn open(file: Option<&Path>) -> anyhow::Result<Source> {
    let file = file.filter(|file| *file != Path::new("-")).map(Path::to_owned);
    ensure!(
        file.is_some() || !stdin().is_terminal(),
        "give fields as NAME=VALUE, or JSON objects with --file or in a pipe"
    );
    let (sender, source) = mpsc::channel(COMMANDS_MAX);
    std::thread::spawn(move || {
        let send = |fields| sender.blocking_send(Ok(fields)).is_ok();
        let result = match &file {
            None => {
                fields::read_objects(stdin().lock(), send).map_err(|error| anyhow!("standard input: {error}"))
            }
            Some(file) => {
                let reader = || File::open(file).map(BufReader::new).map_err(|error| error.to_string());
                let checked = if file.is_file() {
                    reader().and_then(|it| fields::read_objects(it, |_| true))
                } else {
                    Ok(())
                };
                checked
                    .and_then(|()| fields::read_objects(reader()?, send))
                    .map_err(|error| anyhow!("{}: {error}", file.display()))
            }
        };
        if let Err(error) = result {
            let _ = sender.blocking_send(Err(error));
        }
    });
    Ok(source)
}

struct Producer<'a> {
    client: &'a Client,
    arguments: &'a AddArguments,
    /// For IDMP.
    name: String,
    added: u64,
}

impl Producer<'_> {
    /// Never waits for more input while it holds an entry, because a pipe may stay open for days.
    async fn add_all(&mut self, mut source: Source) -> anyhow::Result<()> {
        while let Some(first) = source.recv().await {
            let (mut batch, mut bytes, mut next) = (Vec::new(), 0, Some(first));
            while let Some(Ok(fields)) = next.take_if(|next| next.is_ok()) {
                bytes += fields.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
                batch.push(unwrap_printed(fields)?);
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
            match send_all(self.client, stream.db, commands.clone()).await {
                Err(error)
                    if id.is_none()
                        && began.elapsed() < RETRY_FOR
                        && matches!(error.downcast_ref(), Some(Failure::Unavailable(_))) =>
                {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                replies => break replies?,
            }
        };
        let (mut refused, mut reason, last) = (Vec::new(), None, self.added + replies.len() as u64);
        for (number, reply) in (self.added + 1..).zip(replies) {
            self.added += reply.count();
            match (reply, stream.format) {
                (CommandReply::Added(id), ReportFormat::Json) => say!("{}", serde_json::json!({ "id": id })),
                (CommandReply::Added(id), ReportFormat::Table) => say!("{id}"),
                (CommandReply::Error(error), _) => {
                    refused.push(number.to_string());
                    reason.get_or_insert(error);
                }
                _ => bail!("the node's response has no id"),
            }
        }
        reason.map_or(Ok(()), |reason| {
            bail!("of the first {last} entries, all were added except {}: {reason}", refused.join(", "))
        })
    }

    fn xadd(&self, number: u64, fields: Fields) -> Vec<Text> {
        let AddArguments { stream, id, idempotent_id, .. } = self.arguments;
        let mut command = vec![Text::of("XADD"), stream.name.clone()];
        match (id, idempotent_id) {
            (Some(id), _) => command.push(Text::of(id.to_string())),
            (None, Some(given)) => {
                command.extend([Text::of("IDMP"), Text::of("cli"), given.clone(), Text::of("*")])
            }
            (None, None) => command.extend(["IDMP", &self.name, &number.to_string(), "*"].map(Text::of)),
        }
        command.extend(fields.into_iter().flat_map(|(name, value)| [Text(name.into()), Text(value.into())]));
        command
    }
}

/// An entry that `peek` or `consume` printed as JSON stands for its fields.
fn unwrap_printed(object: Fields) -> anyhow::Result<Fields> {
    let member =
        |wanted: &str| object.iter().find(|(name, _)| name == wanted.as_bytes()).map(|(_, value)| value);
    let Some(printed) =
        ["value_bytes", "fields_left_out", "fields"].map(member).into_iter().reduce(Option::and).flatten()
    else {
        return Ok(object);
    };
    let fields: Vec<(Text, Text)> = serde_json::from_slice(printed).context("invalid `fields`")?;
    ensure!(!fields.is_empty(), "the next entry has no fields");
    Ok(fields.into_iter().map(|(name, value)| (name.0.into(), value.0.into())).collect())
}
