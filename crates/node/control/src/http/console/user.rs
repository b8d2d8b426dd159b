//! A console user's reads and changes, with the permissions that a connection of that user would have.

mod names;
mod questions;

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rivermark_acl::Denial;
use rivermark_audit::AuditEvent;
use rivermark_console::backend::{Library, Operation, User};
use rivermark_inspect::clients::ClientRef;
use rivermark_inspect::question::AnyQuestion;
use rivermark_inspect::status::Name;
use rivermark_inspect::{CommandReply, Failure, LoadBatch, Text};
use rivermark_protocol::commands::parsed::{ClientCommand, ClientsCommand, ConnectionCommand};
use rivermark_protocol::commands::{CommandFlags, CommandSpec, resolve};
use rivermark_protocol::{Parsed, Request};
use rivermark_request::Caller;
use rivermark_server::clients::access::{Principal, audit, log_subject};
use rivermark_types::DatabaseIndex;

use crate::http::console::commands::{self, invalid};
use crate::http::console::operations;
use crate::inspect::ClusterQuery;
use crate::node::Node;

pub(super) struct ConsoleUser {
    node: Arc<Node>,
    query: ClusterQuery,
    address: SocketAddr,
}

impl ConsoleUser {
    pub fn boxed(node: &Arc<Node>, account: Arc<Principal>, address: SocketAddr) -> Box<dyn User> {
        let query = ClusterQuery { responder: Arc::clone(&node.responder), account };
        Box::new(Self { node: Arc::clone(node), query, address })
    }

    /// `None` for words that are no command, and for a consumer that polls, which would flood the log.
    fn command_event(&self, db: u8, words: &[Text]) -> Option<AuditEvent> {
        let request = Request::from_arguments(words);
        let spec = resolve(&request).ok().filter(|spec| spec.name != "xreadgroup")?;
        Some(audit::of_command(&self.query.account, self.address, DatabaseIndex::new(db)?, spec, &request))
    }

    fn event(&self, action: &'static str, subject: &str) -> Option<AuditEvent> {
        Some(AuditEvent::new(self.query.account.name(), Some(self.address), action, subject.as_bytes()))
    }

    fn parse(&self, db: u8, words: &[Text]) -> Result<(&'static CommandSpec, Parsed), Failure> {
        let request = Request::from_arguments(words);
        let spec = resolve(&request).map_err(invalid)?;
        let database = DatabaseIndex::new(db).ok_or_else(|| format!("there is no database {db}"))?;
        let permissions = Some(self.query.account.permissions());
        let caller = Caller { permissions, database, cluster_version: self.node.shards.version() };
        let authorised =
            caller.authorise(spec, &request).map_err(|denial| self.denied(denial, spec, &request))?;
        self.check_limits(spec)?;
        let prepared = authorised.prepare(|| self.node.shards.next_seed()).map_err(invalid)?;
        if prepared.is_restricted_copy {
            return Err(Failure::may_not_run(spec.name));
        }
        Ok((spec, prepared.parsed))
    }

    fn denied(&self, denial: Denial, spec: &CommandSpec, request: &Request) -> Failure {
        let (reason, object) = log_subject(denial, spec, request);
        self.node.access.record_console_denial(self.address, &self.name().0, reason, object);
        match denial {
            Denial::Key(_) => Failure::may_not_run_on(spec.name, &Text::of(object)),
            _ => Failure::may_not_run(spec.name),
        }
    }

    /// Unlike the CLIENT KILL USER of a Redis client, this reaches all nodes and routers.
    async fn close_user(&self, name: Option<&Bytes>) -> Result<CommandReply, Failure> {
        let name = name.ok_or_else(|| "over HTTP, CLIENT KILL takes only USER and a name".to_owned())?;
        if self.node.access.accounts().get(name).is_none() {
            return Err(Failure::Missing(format!("there is no user `{}`", Text::of(name))));
        }
        let routers = self.node.health_monitor.known_routers().await;
        self.query.close_user(Text(name.clone()), routers).await.map(CommandReply::Count)
    }

    fn check_limits(&self, spec: &CommandSpec) -> Result<(), Failure> {
        if spec.flags.contains(CommandFlags::DENYOOM) {
            self.node.data_path.check_limits().map_err(|error| Failure::Unavailable(error.to_string()))?;
        }
        if self.node.clients.pauses.holds(true).is_some() {
            return Err(Failure::Unavailable(
                "writes are paused on this node: wait, or run CLIENT UNPAUSE".to_owned(),
            ));
        }
        Ok(())
    }
}

impl User for ConsoleUser {
    fn name(&self) -> Text {
        Text(self.query.account.name().clone())
    }

    fn fingerprint(&self) -> Vec<u8> {
        let cluster = self.node.cluster.topology().cluster_id().unwrap_or_default();
        [&cluster.to_be_bytes()[..], &self.query.account.fingerprint()].concat()
    }

    fn needs_password(&self) -> bool {
        !self.query.account.is_nopass()
    }

    fn is_unrestricted(&self) -> bool {
        self.query.account.permissions().is_unrestricted()
    }

    fn may(&self, command: &str, db: u8, stream: &[u8]) -> bool {
        DatabaseIndex::new(db).is_some_and(|database| self.query.account.may(command, database, stream))
    }

    fn may_see(&self, name: &Name) -> bool {
        names::may_see(&self.query.account, name)
    }

    fn answer<'a>(&'a self, question: AnyQuestion<'a>) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(questions::answer(self, question))
    }

    fn close_client(&self, client: ClientRef) -> BoxFuture<'_, Result<bool, Failure>> {
        Box::pin(async move {
            let event = self.event("client|kill", &format!("client {} of node {}", client.id, client.node));
            let routers = self.node.health_monitor.known_routers().await;
            logged(event, self.query.close_client(client, routers).await)
        })
    }

    fn libraries(&self) -> Result<Vec<Library>, Failure> {
        if !self.may("function|list", 0, b"") {
            return Err(Failure::may_not_run("function|list"));
        }
        let topology = self.node.cluster.topology();
        let libraries = topology.libraries().iter().map(|library| Library {
            name: library.name.clone(),
            functions: library.functions.iter().map(|it| rivermark_output::printable(&it.name)).collect(),
            code: Text(library.code.source.clone()),
        });
        Ok(libraries.collect())
    }

    fn check(&self, db: u8, words: &[Text]) -> Result<(), Failure> {
        self.parse(db, words).map(drop)
    }

    fn run<'a>(&'a self, db: u8, words: &'a [Text]) -> BoxFuture<'a, Result<CommandReply, Failure>> {
        Box::pin(async move {
            let event = self.command_event(db, words);
            let running = async {
                let (spec, parsed) = self.parse(db, words)?;
                if let Parsed::Connection(ConnectionCommand::Client(ClientCommand::Clients(command))) =
                    &parsed
                    && let ClientsCommand::Kill(filter) = command
                {
                    return self.close_user(filter.user.as_ref().filter(|_| words.len() == 4)).await;
                }
                if spec.is_write() {
                    self.query.account.meter().admit_write(bytes_of(words)).await;
                }
                commands::run(&self.node.data_path, &self.query.account, spec, parsed).await
            };
            logged(event, running.await)
        })
    }

    fn run_all<'a>(
        &'a self,
        db: u8,
        all: &'a [Vec<Text>],
        load: Option<LoadBatch>,
    ) -> BoxFuture<'a, Result<Vec<CommandReply>, Failure>> {
        Box::pin(async move {
            // A file is loaded in batches of XADDs for one stream, and each batch is one event.
            let is_repeat = |index: usize| {
                index > 0
                    && all[index].get(..2) == all[index - 1].get(..2)
                    && all[index].first() == Some(&Text::of("XADD"))
            };
            let distinct = (0..all.len()).filter(|index| !is_repeat(*index));
            let events: Vec<_> =
                distinct.filter_map(|index| Some((index, self.command_event(db, &all[index])?))).collect();
            let running = async {
                let parsed =
                    all.iter().map(|words| Ok(self.parse(db, words)?.1)).collect::<Result<_, Failure>>()?;
                self.query.account.meter().admit_write(all.iter().map(|words| bytes_of(words)).sum()).await;
                commands::run_all(&self.node.data_path, parsed, load).await
            };
            let result = running.await;
            for (index, event) in events {
                event.finish(match &result {
                    Ok(replies) => {
                        matches!(replies.get(index), Some(CommandReply::Error(_))).then_some("ERR")
                    }
                    Err(failure) => Some(error_code(failure)),
                });
            }
            result
        })
    }

    fn plan(&self, operation: Operation) -> BoxFuture<'_, Result<Vec<(u32, Vec<u64>)>, Failure>> {
        Box::pin(async move {
            if !self.is_unrestricted() {
                let message = "only users who may run all commands on all keys can change the cluster";
                return Err(Failure::Forbidden(message.to_owned()));
            }
            let moves = operations::plan(&self.node, operation).await?.into_iter();
            Ok(moves
                .map(|(shard, replicas)| (shard.get(), replicas.iter().map(|node| node.get()).collect()))
                .collect())
        })
    }

    fn operate(&self, operation: Operation) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            let event = match operation {
                Operation::Lead { shard, node } => {
                    self.event("cluster transfer-leader", &format!("shard {shard} to node {node}"))
                }
                Operation::Drain { node } => self.event("cluster goal", &format!("drain {node}")),
            };
            let running = async {
                self.plan(operation).await?;
                operations::start(&self.node, operation).await
            };
            logged(event, running.await)
        })
    }
}

fn bytes_of(words: &[Text]) -> u64 {
    words.iter().map(|word| word.0.len() as u64).sum()
}

fn logged<T>(event: Option<AuditEvent>, result: Result<T, Failure>) -> Result<T, Failure> {
    if let Some(event) = event {
        event.finish(result.as_ref().err().map(error_code));
    }
    result
}

/// The message may quote a password.
fn error_code(failure: &Failure) -> &'static str {
    match failure {
        Failure::NotLoggedIn(_) => "NOAUTH",
        Failure::Forbidden(_) => "NOPERM",
        Failure::Invalid(_) | Failure::Missing(_) => "ERR",
        Failure::Unavailable(_) => "unknown",
    }
}
