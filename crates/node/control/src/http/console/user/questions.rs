//! Answers the questions of [`rivermark_inspect::question`] with a user's permissions.

use std::collections::BTreeMap;

use rivermark_acl::describe;
use rivermark_cluster::users::{DEFAULT_USER, Login, Passwords};
use rivermark_commands::Outcome;
use rivermark_console::backend::User;
use rivermark_inspect::clients::{ClientListing, ClientsRequest};
use rivermark_inspect::policy::DefaultPolicies;
use rivermark_inspect::question::{
    AnyQuestion, DeadLettersInStream, PendingIdsRequest, PolicyRequest, ScriptRequest,
};
use rivermark_inspect::usage::{Usage, UsageRequest};
use rivermark_inspect::{Failure, Id, Text, UserRow};
use rivermark_protocol::{Parsed, ReplyError};
use rivermark_types::limits::DATABASES;

use super::ConsoleUser;
use crate::http::console::channels;
use crate::http::console::commands::invalid;

pub(super) async fn answer(user: &ConsoleUser, question: AnyQuestion<'_>) -> Result<(), Failure> {
    let query = &user.query;
    match question {
        AnyQuestion::Streams(request, answer) => *answer = Some(query.streams(request).await?),
        AnyQuestion::Groups(request, answer) => *answer = Some(query.groups(request).await?),
        AnyQuestion::Detail(request, answer) => *answer = Some(query.detail(request).await?),
        AnyQuestion::Entries(request, answer) => *answer = Some(query.entries(request).await?),
        AnyQuestion::Series(request, answer) => *answer = Some(query.series(request).await?),
        AnyQuestion::Search(request, answer) => *answer = Some(query.search(request).await?),
        AnyQuestion::Removal(request, answer) => *answer = Some(query.removal(request).await?),
        AnyQuestion::Keys(request, answer) => *answer = Some(query.keys(request).await?),
        AnyQuestion::Value(request, answer) => *answer = Some(query.value(request).await?),
        AnyQuestion::Queues(request, answer) => *answer = Some(query.queues(request).await),
        AnyQuestion::Script(request, answer) => *answer = Some(script(user, request).await?),
        AnyQuestion::DryRun(request, answer) => *answer = Some(query.dry_run(request).await?),
        AnyQuestion::Trial(request, answer) => *answer = Some(query.trial(request).await?),
        AnyQuestion::Policy(PolicyRequest { target, groups_max }, answer) => {
            *answer = Some(query.policy(target, groups_max).await?)
        }
        AnyQuestion::DeadLetters(DeadLettersInStream { stream, request }, answer) => {
            *answer = Some(query.dead_letters(stream, request).await?)
        }
        AnyQuestion::Logs(_, answer) => *answer = Some(query.logs().await),
        AnyQuestion::Clients(request, answer) => *answer = Some(clients(user, request).await?),
        AnyQuestion::PendingIds(request, answer) => *answer = Some(pending_ids(user, request).await?),
        AnyQuestion::Channels(request, answer) => {
            *answer = Some(channels::list(&user.node.pubsub, &query.account, request.pattern).await?)
        }
        AnyQuestion::Users(_, answer) => *answer = Some(users(user)?),
        AnyQuestion::Usage(_, answer) => *answer = Some(usage(user).await?),
        AnyQuestion::DefaultPolicies(_, answer) => *answer = Some(default_policies(user)?),
    }
    Ok(())
}

async fn clients(user: &ConsoleUser, request: ClientsRequest) -> Result<ClientListing, Failure> {
    user.query.clients(request, user.node.health_monitor.known_routers().await).await
}

async fn usage(user: &ConsoleUser) -> Result<Usage, Failure> {
    if !(0..DATABASES).all(|db| user.may(UsageRequest::COMMAND, db, b"")) {
        return Err(Failure::may_not_run(UsageRequest::COMMAND));
    }
    let mut usage = user.node.health_monitor.usage_by_team().await;
    // Prefixes are parts of the names of keys.
    for row in usage.databases.iter_mut().filter(|row| !user.may("scan", row.db, b"")) {
        row.prefixes.clear();
    }
    Ok(usage)
}

async fn pending_ids(
    user: &ConsoleUser,
    PendingIdsRequest { db, arguments }: PendingIdsRequest,
) -> Result<Vec<Id>, Failure> {
    let words = [vec![Text::of("XPENDING")], arguments].concat();
    let (_, Parsed::Query(query)) = user.parse(db, &words)? else {
        unreachable!("XPENDING only reads");
    };
    match user.node.shards.query(query).await.map_err(|error| Failure::Unavailable(error.to_string()))? {
        Outcome::PendingRange(entries) => Ok(entries.iter().map(|entry| Id(entry.id)).collect()),
        Outcome::Rejected(rejection) => Err(invalid(ReplyError::from(&rejection))),
        _ => Err(Failure::Invalid("XPENDING needs a range to list ids".to_owned())),
    }
}

async fn script(user: &ConsoleUser, ScriptRequest { sha1 }: ScriptRequest) -> Result<Text, Failure> {
    if let Some(command) = ScriptRequest::COMMANDS.iter().find(|command| !user.may(command, 0, b"")) {
        return Err(Failure::may_not_run(command));
    }
    let found = user.node.data_path.scripts.find(&sha1.0.to_ascii_lowercase().into()).await;
    let script = found.map_err(|error| Failure::Unavailable(error.to_string()))?;
    let missing = || {
        Failure::Missing(format!(
            "the cache has no script `{sha1}`: it was flushed, or newer ones have displaced it"
        ))
    };
    Ok(Text(script.ok_or_else(missing)?.source))
}

fn users(user: &ConsoleUser) -> Result<Vec<UserRow>, Failure> {
    if !user.may("acl|list", 0, b"") {
        return Err(Failure::may_not_run("acl|list"));
    }
    let topology = user.node.cluster.topology();
    let initial_default = user.node.access.initial_default();
    let mut users = BTreeMap::from([(DEFAULT_USER, &initial_default)]);
    users.extend(topology.users().iter().map(|(name, record)| (&name[..], &record.user)));
    let rows = users.into_iter().map(|(name, listed)| {
        let line = describe::line(listed);
        let rules = line
            .split(|byte| *byte == b' ')
            .skip(describe::flags(listed).len() + describe::hashes(listed).len());
        UserRow {
            name: Text::of(name),
            is_enabled: listed.login == Login::Enabled,
            needs_password: listed.passwords != Passwords::NoPass,
            rules: Text::of(rules.collect::<Vec<_>>().join(&b' ')),
        }
    });
    Ok(rows.collect())
}

fn default_policies(user: &ConsoleUser) -> Result<DefaultPolicies, Failure> {
    if !user.may("xdefault|list", 0, b"") {
        return Err(Failure::may_not_run("xdefault|list"));
    }
    Ok(DefaultPolicies::of(user.node.cluster.topology().default_policies()))
}
