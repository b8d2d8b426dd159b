//! `rivermark trim | seek | delete`: each shows the console's preview, and then runs the command that belongs to it.

use std::collections::BTreeSet;

use rivermark_inspect::{Id, Parameters, Preview, link};
use rivermark_output::human::count;
use rivermark_output::{printable, say};

use super::arguments::{Consent, Delete, SeekArguments, StreamArguments, TrimArguments};
use super::send;
use crate::client::Client;
use crate::consent;
use crate::inspect::Verdict;
use crate::table::ReportFormat;

pub async fn trim(client: &Client, arguments: &TrimArguments) -> anyhow::Result<Verdict> {
    let TrimArguments { keep, before, consent, stream } = arguments;
    let cut = Parameters::default().with_all("keep", keep.map(|keep| keep.to_string()));
    let parameters = cut.with_all("from", before.as_ref().map(|position| &position.text)).with("do", "trim");
    perform(client, stream, consent, parameters, |trimmed| format!("trimmed {}", entries(trimmed))).await
}

pub async fn seek(client: &Client, arguments: &SeekArguments) -> anyhow::Result<Verdict> {
    let SeekArguments { consent, stream, group, position } = arguments;
    let parameters =
        Parameters::default().with("do", "move").with("group", group).with("from", &position.text);
    perform(client, stream, consent, parameters, |_| "moved the group".to_owned()).await
}

pub async fn delete(client: &Client, command: &Delete) -> anyhow::Result<Verdict> {
    let action = |word| Parameters::default().with("do", word);
    match command {
        Delete::Stream { consent, stream } => {
            perform(client, stream, consent, action("delete-stream"), |_| "deleted the stream".to_owned())
                .await
        }
        Delete::Value { consent, stream } => {
            perform(client, stream, consent, action("delete-value"), |_| "deleted the value".to_owned()).await
        }
        Delete::Group { consent, stream, group } => {
            let parameters = action("delete-group").with("group", group);
            perform(client, stream, consent, parameters, |_| "deleted the group".to_owned()).await
        }
        Delete::Consumer { consent, stream, group, consumer } => {
            let parameters = action("remove-consumer").with("group", group).with("from", consumer);
            perform(client, stream, consent, parameters, |held| {
                format!("removed the consumer, which held {}", entries(held))
            })
            .await
        }
        Delete::Entry { consent, stream, ids } => {
            let parameters = action("delete-entries")
                .with_all("id", BTreeSet::from_iter(ids).into_iter().map(Id::to_string));
            perform(client, stream, consent, parameters, |deleted| format!("deleted {}", entries(deleted)))
                .await
        }
    }
}

fn entries(number: u64) -> String {
    format!("{} {}", count(number), if number == 1 { "entry" } else { "entries" })
}

async fn perform(
    client: &Client,
    stream: &StreamArguments,
    consent: &Consent,
    parameters: Parameters,
    describe: fn(u64) -> String,
) -> anyhow::Result<Verdict> {
    let parameters = parameters.with("name", &stream.name).with("db", stream.db.to_string());
    let preview = client.ask(&link("/v1/preview", &parameters)).await?;
    consent.run(client, stream.db, &preview, stream.format, describe).await
}

impl Consent {
    /// Shows the preview, asks, and runs its command. `describe` takes the number in the reply.
    pub(crate) async fn run(
        &self,
        client: &Client,
        db: u8,
        Preview { lines, command }: &Preview,
        format: ReportFormat,
        describe: fn(u64) -> String,
    ) -> anyhow::Result<Verdict> {
        let shown = lines.iter().map(|line| printable(line.as_bytes())).collect::<Vec<_>>().join("\n");
        let mut affected = None;
        if !self.dry_run {
            // A context may point to another cluster than its user expects.
            let context =
                client.context.as_ref().map(|name| format!(" (context {name})")).unwrap_or_default();
            consent::ask(
                &format!("this changes the cluster at {}{context}\n{shown}", client.address()),
                self.yes,
            )?;
            affected = Some(send(client, db, command.clone()).await?.count());
        }
        match format {
            ReportFormat::Json => {
                say!("{}", serde_json::json!({ "preview": lines, "command": command, "count": affected }))
            }
            ReportFormat::Table => say!("{}", affected.map_or(shown, describe)),
        }
        Ok(Verdict::Done)
    }
}
