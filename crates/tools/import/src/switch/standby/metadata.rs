//! Makes a standby's functions, users, limits and default policies equal to those of its source.

use std::collections::BTreeMap;

use redis::{Cmd, cmd};
use rivermark_standby::Session;

use crate::fault::{Fault, Result, if_supported};
use crate::job::saved::Section;
use crate::job::{Job, Writer};
use crate::model::{Info, Key, Name, bytes, count, list};
use crate::progress::note;
use crate::queues::suspension::note_once;
use crate::read;
use crate::server::Server;
use crate::source::Live;
use crate::switch::functions::libraries;

pub(super) async fn copy(job: &Job<'_>, live: &Live, session: &Session) -> Result<()> {
    let mut commands = functions(&live.server, &job.target).await?;
    if job.arguments.users {
        commands.extend(users(job, &live.server).await?);
        commands.extend(limits(job, &live.server).await?);
    }
    if job.arguments.default_policies {
        commands.extend(default_policies(&live.server, &job.target).await?);
    }
    // What was read may come from an empty cluster at the source's address.
    session.verify_source(job).await?;
    // The key only chooses the shard that checks the follower's id.
    let key = &Key { database: 0, name: Name(Vec::new()) };
    let writer = Writer::new(job, key);
    for command in commands {
        writer.apply(vec![command]).await?;
    }
    copy_archive_expectation(&live.server, &job.target).await
}

/// A promoted standby has no archive. Its status says so if its source had one.
async fn copy_archive_expectation(source: &Server, target: &Server) -> Result<()> {
    let is_archived = async |server: &Server| {
        Info::parse(server.send(cmd("XSTANDBY").arg("INFO")).await?)?.optional("archived", count)
    };
    // The previous release does not say it.
    if let (Some(wanted), Some(present)) = (is_archived(source).await?, is_archived(target).await?)
        && wanted != present
    {
        target.send(cmd("XSTANDBY").arg("ARCHIVED").arg(if wanted > 0 { "YES" } else { "NO" })).await?;
    }
    Ok(())
}

/// A function may have moved to another library, and no two may have its name. So all libraries are replaced at once.
async fn functions(source: &Server, target: &Server) -> Result<Vec<Cmd>> {
    if libraries(source).await? == libraries(target).await? {
        return Ok(Vec::new());
    }
    let payload = bytes(source.send(cmd("FUNCTION").arg("DUMP")).await?)?;
    Ok(vec![cmd("FUNCTION").arg("RESTORE").arg(payload).arg("FLUSH").take()])
}

/// Saves the libraries that only the target has, as the commands that load them.
pub(super) async fn save_functions(job: &Job<'_>, source: &Server) -> Result<()> {
    let kept = libraries(source).await?;
    for (_, code) in libraries(&job.target).await?.iter().filter(|(name, code)| kept.get(*name) != Some(code))
    {
        job.saved.write(
            Section::Values,
            &cmd("FUNCTION").arg("LOAD").arg("REPLACE").arg(code).get_packed_command(),
            1,
        )?;
    }
    Ok(())
}

async fn users(job: &Job<'_>, source: &Server) -> Result<Vec<Cmd>> {
    let mut wanted = rules_by_user(source).await?;
    let mut present = rules_by_user(&job.target).await?;
    // Changing this user could lock the follower out.
    let own = Name(job.target.user().into());
    let own_rules = present.remove(&own);
    if wanted.remove(&own).is_some_and(|rules| Some(rules) != own_rules) {
        note_once(
            job,
            &format!(
                "The user {own} differs at the source. It is not copied, because the follower logs in with it."
            ),
        );
    }
    let default = Name(b"default".to_vec());
    if wanted.get(&default).is_some_and(|it| is_open(it))
        && present.get(&default).is_some_and(|it| !is_open(it))
    {
        note_once(
            job,
            "The user default is not copied, because it has no password at the source, and the standby requires one.",
        );
        wanted.remove(&default);
        present.remove(&default);
    }
    let mut commands = Vec::new();
    for (name, rules) in wanted.iter().filter(|(name, rules)| present.get(name) != Some(rules)) {
        commands.push(cmd("ACL").arg("SETUSER").arg(&name.0).arg("reset").arg(rules).take());
    }
    for name in present.keys().filter(|name| !wanted.contains_key(name)) {
        note(&format!("Deleting the user {name}, which the source does not have."));
        commands.push(cmd("ACL").arg("DELUSER").arg(&name.0).take());
    }
    Ok(commands)
}

/// Whether a user with these rules needs no password.
fn is_open(rules: &[Vec<u8>]) -> bool {
    [&b"on"[..], b"nopass"].into_iter().all(|flag| rules.iter().any(|rule| rule == flag))
}

/// Splits the list of users into the rules of each. Neither names nor patterns have spaces, and ACL SETUSER joins the words of a selector
/// again.
async fn rules_by_user(server: &Server) -> Result<BTreeMap<Name, Vec<Vec<u8>>>> {
    let mut users = BTreeMap::new();
    for line in list(server.send(cmd("ACL").arg("LIST")).await?)? {
        let line = bytes(line)?;
        let mut words = line.split(|byte| *byte == b' ').skip(1).map(<[u8]>::to_vec);
        users.insert(Name(words.next().ok_or(Fault::Malformed("the name of a user"))?), words.collect());
    }
    Ok(users)
}

/// They follow the changes of the users, since a limit needs its user.
async fn limits(job: &Job<'_>, source: &Server) -> Result<Vec<Cmd>> {
    let Some((mut wanted, mut present)) =
        limits_by_owner(source).await?.zip(limits_by_owner(&job.target).await?)
    else {
        note_once(job, "Limits are not copied: both sides need this release, and their users need +xlimit.");
        return Ok(Vec::new());
    };
    // A user cannot set its own limits.
    let own = [b"user".to_vec(), job.target.user().into()];
    wanted.remove(&own);
    present.remove(&own);
    let users = rules_by_user(source).await?;
    for (owner @ [kind, name], values) in &present {
        // The limits of a deleted user go with it.
        if kind == b"db" || users.contains_key(&Name(name.clone())) {
            wanted
                .entry(owner.clone())
                .or_insert_with(|| values.keys().map(|limit| (limit.clone(), 0)).collect());
        }
    }
    let changed = wanted.iter().filter(|(owner, values)| present.get(*owner) != Some(values));
    Ok(changed
        .map(|([kind, name], values)| cmd("XLIMIT").arg("SET").arg(kind).arg(name).arg(values).take())
        .collect())
}

/// By `db` and an index, or by `user` and a name.
type LimitsByOwner = BTreeMap<[Vec<u8>; 2], BTreeMap<Vec<u8>, u64>>;

/// `None` if the server or its user cannot list them.
async fn limits_by_owner(server: &Server) -> Result<Option<LimitsByOwner>> {
    let reply = match server.send(cmd("XLIMIT").arg("LIST")).await {
        Err(Fault::Forbidden(_)) => None,
        reply => if_supported(reply)?,
    };
    let Some(reply) = reply else { return Ok(None) };
    let mut all = LimitsByOwner::new();
    for row in list(reply)? {
        let mut info = Info::parse(row)?;
        let (owner, limits) = match info.optional("db", count)? {
            Some(index) => ([b"db".to_vec(), index.to_string().into()], &["memory", "disk"][..]),
            None => (
                [b"user".to_vec(), info.required("user", bytes)?],
                &["connections", "subscriptions", "write-rate", "script-share"][..],
            ),
        };
        let values = limits.iter().map(|limit| Ok((limit.as_bytes().to_vec(), info.required(limit, count)?)));
        all.insert(owner, values.collect::<Result<_>>()?);
    }
    Ok(Some(all))
}

async fn default_policies(source: &Server, target: &Server) -> Result<Vec<Cmd>> {
    let Some((wanted, present)) =
        read::default_policies(source).await?.zip(read::default_policies(target).await?)
    else {
        return Err(Fault::Refused(
            "for --default-policies, the users of both sides need +xdefault|list".to_owned(),
        ));
    };
    let surplus = present.iter().filter(|it| wanted.iter().all(|wanted| wanted.pattern != it.pattern));
    let deletions = surplus.map(|it| cmd("XDEFAULT").arg("DEL").arg(&it.pattern.0).take());
    Ok(deletions.chain(wanted.iter().filter(|it| !present.contains(it)).map(|it| it.command())).collect())
}
