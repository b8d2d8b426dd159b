//! A console user's reads and changes, with the permissions that a connection of that user would have.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use rivermark_acl::{Denial, describe};
use rivermark_audit::AuditEvent;
use rivermark_cluster::users::{DEFAULT_USER, Login, Passwords};
use rivermark_commands::Outcome;
use rivermark_console::backend::{Library, NodeLogs, Operation, User};
use rivermark_inspect::clients::{ClientListing, ClientRef, ClientsRequest, NodeGap};
use rivermark_inspect::keys::{Channels, KeyListing, KeysRequest, ValuePage, ValueRequest};
use rivermark_inspect::peek::{Detail, DetailRequest, DryRun, DryRunRequest};
use rivermark_inspect::policy::{
    DeadLetters, DeadLettersRequest, DefaultPolicies, PolicyReport, PolicyTarget, Removal, RemovalRequest,
    TrialRequest, TrialWarning,
};
use rivermark_inspect::search::{SearchRequest, SearchResults};
use rivermark_inspect::{
    CommandReply, Entries, EntriesRequest, Failure, GroupColumn, GroupRow, Id, ListRequest, Listing, Series,
    SeriesRequest, StreamColumn, StreamRow, Text, UserRow,
};
use rivermark_protocol::commands::{CommandFlags, CommandSpec, resolve};
use rivermark_protocol::{Parsed, ReplyError, Request};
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
        self.admit(spec, &request, database)?;
        Ok((spec, spec.parse(&request, database).map_err(invalid)?))
    }

    fn admit(&self, spec: &CommandSpec, request: &Request, database: DatabaseIndex) -> Result<(), Failure> {
        if let Err(denial) = self.query.account.permissions().check(spec, request, database) {
            let (reason, object) = log_subject(denial, spec, request);
            self.node.access.record_console_denial(self.address, &self.name().0, reason, object);
            return Err(match denial {
                Denial::Key(_) => Failure::may_not_run_on(spec.name, &Text::of(object)),
                _ => Failure::may_not_run(spec.name),
            });
        }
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

    fn streams(
        &self,
        request: ListRequest<StreamColumn>,
    ) -> BoxFuture<'_, Result<Listing<StreamRow>, Failure>> {
        Box::pin(self.query.streams(request))
    }

    fn groups(&self, request: ListRequest<GroupColumn>) -> BoxFuture<'_, Result<Listing<GroupRow>, Failure>> {
        Box::pin(self.query.groups(request))
    }

    fn detail(&self, request: DetailRequest) -> BoxFuture<'_, Result<Detail, Failure>> {
        Box::pin(self.query.detail(request))
    }

    fn entries(&self, request: EntriesRequest) -> BoxFuture<'_, Result<Entries, Failure>> {
        Box::pin(self.query.entries(request))
    }

    fn series(&self, request: SeriesRequest) -> BoxFuture<'_, Result<Series, Failure>> {
        Box::pin(self.query.series(request))
    }

    fn pending_ids<'a>(&'a self, db: u8, words: &'a [Text]) -> BoxFuture<'a, Result<Vec<Id>, Failure>> {
        Box::pin(async move {
            let request = Request::from_arguments([Text::of("XPENDING")].iter().chain(words));
            let spec = resolve(&request).map_err(invalid)?;
            let database = DatabaseIndex::new(db).ok_or_else(|| format!("there is no database {db}"))?;
            self.admit(spec, &request, database)?;
            let Parsed::Query(query) = spec.parse(&request, database).map_err(invalid)? else {
                unreachable!("XPENDING only reads");
            };
            match self
                .node
                .shards
                .query(query)
                .await
                .map_err(|error| Failure::Unavailable(error.to_string()))?
            {
                Outcome::PendingRange(entries) => Ok(entries.iter().map(|entry| Id(entry.id)).collect()),
                Outcome::Rejected(rejection) => Err(invalid(ReplyError::from(&rejection))),
                _ => Err(Failure::Invalid("XPENDING needs a range to list ids".to_owned())),
            }
        })
    }

    fn search(&self, request: SearchRequest) -> BoxFuture<'_, Result<SearchResults, Failure>> {
        Box::pin(self.query.search(request))
    }

    fn clients(&self, request: ClientsRequest) -> BoxFuture<'_, Result<ClientListing, Failure>> {
        Box::pin(async move {
            let wanted = request.node;
            let (listing, status) =
                tokio::join!(self.query.clients(request), self.node.health_monitor.cluster_status());
            // Nodes cannot call a router, since they do not know its RPC address.
            let routers = status.routers.into_iter().filter(|router| {
                router.id != self.node.config.node_id && wanted.is_none_or(|node| node == router.id)
            });
            let mut listing = listing?;
            listing.gaps.extend(routers.map(|router| NodeGap {
                node: router.id,
                reason: format!(
                    "router {} lists its clients in its own console, at {}",
                    router.id, router.http_address
                ),
            }));
            Ok(listing)
        })
    }

    fn close_client(&self, client: ClientRef) -> BoxFuture<'_, Result<bool, Failure>> {
        Box::pin(async move {
            let event = self.event("client|kill", &format!("client {} of node {}", client.id, client.node));
            logged(event, self.query.close_client(client).await)
        })
    }

    fn logs(&self) -> BoxFuture<'_, Vec<(u64, Option<NodeLogs>)>> {
        Box::pin(self.query.logs())
    }

    fn users(&self) -> Result<Vec<UserRow>, Failure> {
        if !self.may("acl|list", 0, b"") {
            return Err(Failure::may_not_run("acl|list"));
        }
        let topology = self.node.cluster.topology();
        let mut users = BTreeMap::from([(DEFAULT_USER, self.node.access.initial_default())]);
        users.extend(topology.users().iter().map(|(name, record)| (&name[..], &record.user)));
        let rows = users.into_iter().map(|(name, user)| {
            let line = describe::line(user);
            let rules = line
                .split(|byte| *byte == b' ')
                .skip(describe::flags(user).len() + describe::hashes(user).len());
            UserRow {
                name: Text::of(name),
                is_enabled: user.login == Login::Enabled,
                needs_password: user.passwords != Passwords::NoPass,
                rules: Text::of(rules.collect::<Vec<_>>().join(&b' ')),
            }
        });
        Ok(rows.collect())
    }

    fn policy(
        &self,
        target: PolicyTarget,
        groups_max: usize,
    ) -> BoxFuture<'_, Result<PolicyReport, Failure>> {
        Box::pin(self.query.policy(target, groups_max))
    }

    fn dead_letters(
        &self,
        stream: Text,
        request: DeadLettersRequest,
    ) -> BoxFuture<'_, Result<DeadLetters, Failure>> {
        Box::pin(self.query.dead_letters(stream, request))
    }

    fn removal(&self, request: RemovalRequest) -> BoxFuture<'_, Result<Removal, Failure>> {
        Box::pin(self.query.removal(request))
    }

    fn keys(&self, request: KeysRequest) -> BoxFuture<'_, Result<KeyListing, Failure>> {
        Box::pin(self.query.keys(request))
    }

    fn value(&self, request: ValueRequest) -> BoxFuture<'_, Result<ValuePage, Failure>> {
        Box::pin(self.query.value(request))
    }

    fn dry_run(&self, request: DryRunRequest) -> BoxFuture<'_, Result<DryRun, Failure>> {
        Box::pin(self.query.dry_run(request))
    }

    fn trial(&self, request: TrialRequest) -> BoxFuture<'_, Result<Vec<TrialWarning>, Failure>> {
        Box::pin(self.query.trial(request))
    }

    fn channels(&self, pattern: Option<Text>) -> BoxFuture<'_, Result<Channels, Failure>> {
        Box::pin(super::channels::list(&self.node.pubsub, &self.query.account, pattern))
    }

    fn default_policies(&self) -> Result<DefaultPolicies, Failure> {
        if !self.may("xdefault|list", 0, b"") {
            return Err(Failure::may_not_run("xdefault|list"));
        }
        Ok(DefaultPolicies::of(self.node.cluster.topology().default_policies()))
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
                commands::run(&self.node.data_path, spec, parsed).await
            };
            logged(event, running.await)
        })
    }

    fn run_all<'a>(
        &'a self,
        db: u8,
        all: &'a [Vec<Text>],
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
                commands::run_all(&self.node.data_path, parsed).await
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
