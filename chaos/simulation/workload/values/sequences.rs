//! Clients that send all other commands of values, each to keys of its own.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use rand::RngExt;
use rand::rngs::StdRng;
use rivermark_checkers::values::sequences::{Sequence, Step};
use rivermark_checkers::values::{Contents, DUMP, HYPERLOGLOG, Model, Reply, Summary};
use rivermark_resp::{Reply as Wire, encode};
use rivermark_workload::Connection;

use crate::workload::values::caller::{Caller, Failure, reply};
use crate::workload::values::templates::{
    GENERIC, HYPERLOGLOG_COMMANDS, KEY, MOVE, MSET, NEWER_COMMANDS, NEWEST_COMMANDS, NUMBER, OTHER, REFILL,
    TYPES, Template, WORD, XADD,
};
use crate::workload::values::{ValueClients, scripts};

const PAUSE_MS_MAX: u64 = 60;
const STEPS_MAX: usize = 40;
const KEYS: usize = 4;
/// Few, so that commands often meet what earlier ones wrote.
const WORDS: [&str; 4] = ["a", "b", "1", "a text that is too long to be stored inline, as short ones may be"];
const UNORDERED: &[&str] =
    &["SMEMBERS", "SUNION", "SINTER", "SDIFF", "HKEYS", "HVALS", "HRANDFIELD", "SRANDMEMBER", "ZRANDMEMBER"];
const TRANSACTION_SHARE: f64 = 0.15;
const GENERIC_SHARE: f64 = 0.3;
const MSET_SHARE: f64 = 0.04;
/// How often a key gets a command for any type, and not for the one that it has.
const ANY_TYPE_SHARE: f64 = 0.15;

pub async fn run(clients: &ValueClients, is_over: &dyn Fn() -> bool) -> Result<()> {
    while !is_over() {
        run_one(clients, is_over).await;
    }
    Ok(())
}

async fn run_one(clients: &ValueClients, is_over: &dyn Fn() -> bool) {
    let mut caller = clients.caller(None);
    let number = clients.values.borrow().sequences.len();
    // The keys of a script must be on one shard.
    let has_scripts = clients.has_scripts && !number.is_multiple_of(3);
    let has_newest = has_scripts && clients.has_field_expiry;
    let stride = if has_scripts { clients.tags.len() } else { 1 };
    let tags = clients.tags.iter().cycle().skip(number).step_by(stride);
    let keys: Vec<String> =
        (0..KEYS).zip(tags).map(|(key, tag)| format!("{tag}value-{number}-{key}")).collect();
    clients.values.borrow_mut().sequences.push(Sequence { keys: keys.clone(), ..Sequence::default() });
    let mut model = Model::default();
    let mut dump = Vec::new();
    for _ in (0..STEPS_MAX).take_while(|_| !is_over()) {
        caller.pause(PAUSE_MS_MAX).await;
        let commands = if has_scripts && number % 3 == 1 {
            // Only an exact model notices one repeated pop beside those of unknown outcome.
            let template = if model.type_name(&keys[0]) == "none" { REFILL } else { MOVE };
            vec![fill(&mut caller.random, template, &keys[0], &keys[1])]
        } else if has_newest && number % 9 == 5 {
            let template = pick(&mut caller.random, HYPERLOGLOG_COMMANDS);
            let first = caller.random.random_range(0..KEYS);
            vec![fill(&mut caller.random, template, &keys[first], &keys[(first + 1) % KEYS])]
        } else if has_scripts && caller.random.random() {
            let is_newest = has_newest && caller.random.random();
            choose_newer(
                &mut caller.random,
                if is_newest { &NEWEST_COMMANDS } else { &NEWER_COMMANDS },
                &model,
                &keys,
            )
        } else if clients.has_scripts && caller.random.random_bool(MSET_SHARE) {
            vec![fill(&mut caller.random, MSET, &keys[0], &keys[1])]
        } else {
            choose_step(&mut caller.random, &model, &keys)
        };
        let answer = match send(&mut caller, &commands, has_scripts.then_some(&*keys[0]), &mut dump).await {
            Ok(replies) => Some((caller.ended_ns, replies)),
            Err(Failure::Refused) => continue,
            Err(Failure::Unknown) => None,
        };
        for words in &commands {
            model.apply(words);
        }
        let is_unknown = answer.is_none();
        clients.values.borrow_mut().sequences[number].steps.push(Step {
            commands,
            invoked_ns: caller.invoked_ns,
            answer,
        });
        if is_unknown {
            return;
        }
    }
}

/// With a `script_key`, several commands run in a script that declares this key. `dump` is the payload of the last DUMP that found its key.
async fn send(
    caller: &mut Caller,
    commands: &[Vec<String>],
    script_key: Option<&str>,
    dump: &mut Vec<u8>,
) -> Result<Vec<Reply>, Failure> {
    let [words] = commands else {
        let wire = if let Some(key) = script_key
            && commands.iter().all(|words| words[0] != "EVALSHA")
        {
            scripts::run_each(caller, key, commands).await?
        } else {
            caller.transact(&commands.iter().map(Vec::as_slice).collect::<Vec<_>>()).await?
        };
        let replies = commands.iter().zip(wire.items()).map(|(words, item)| normalized(&words[0], item));
        return Ok(if wire.is_error() { vec![reply(&wire)] } else { replies.collect() });
    };
    let bytes: Vec<&[u8]> =
        words.iter().map(|word| if word == DUMP { &dump[..] } else { word.as_bytes() }).collect();
    Ok(vec![match caller.call(&bytes).await? {
        Wire::Bulk(payload) if words[0] == "DUMP" => {
            *dump = payload;
            Reply::Text(DUMP.to_owned())
        }
        wire => normalized(&words[0], &wire),
    }])
}

/// Leaves out what the model cannot know: the order of members, and times.
fn normalized(name: &str, wire: &Wire) -> Reply {
    let sorted = |items: &[Reply], width| {
        let mut members: Vec<&[Reply]> = items.chunks(width).collect();
        members.sort();
        Reply::Array(members.concat())
    };
    match (name, reply(wire), wire.items()) {
        ("TTL", Reply::Integer(seconds), _) => Reply::Integer(seconds.min(1)),
        ("HTTL" | "HPTTL" | "HEXPIRETIME" | "HPEXPIRETIME", _, fields) => {
            Reply::Array(fields.iter().map(|field| normalized("TTL", field)).collect())
        }
        ("GET", ..) if matches!(wire, Wire::Bulk(bytes) if bytes.starts_with(HYPERLOGLOG.as_bytes())) => {
            Reply::Text(HYPERLOGLOG.to_owned())
        }
        ("HGETALL", Reply::Array(items), _) => sorted(&items, 2),
        (_, Reply::Array(items), _) if UNORDERED.contains(&name) => sorted(&items, 1),
        ("HSCAN", _, [cursor, page]) => Reply::Array(vec![reply(cursor), normalized("HGETALL", page)]),
        ("SSCAN", _, [cursor, page]) => Reply::Array(vec![reply(cursor), normalized("SMEMBERS", page)]),
        (_, reply, _) => reply,
    }
}

fn choose_step(random: &mut StdRng, model: &Model, keys: &[String]) -> Vec<Vec<String>> {
    let first = random.random_range(0..KEYS);
    let key = |offset: usize| &*keys[(first + offset) % KEYS];
    if random.random_bool(TRANSACTION_SHARE) {
        // Like a worker that stores its result and passes a job on.
        let is_free = |key: &&str| matches!(model.type_name(key), "stream" | "none");
        let stream = keys.iter().map(String::as_str).rfind(is_free).unwrap_or(key(2));
        let mut commands = [key(0), key(1)].map(|key| choose_typed(random, model, key)).to_vec();
        commands.insert(random.random_range(0..=2), fill(random, XADD, stream, ""));
        return commands;
    }
    if random.random_bool(GENERIC_SHARE) && model.type_name(key(0)) != "none" {
        let template = pick(random, GENERIC);
        let other = key(random.random_range(1..KEYS));
        return vec![fill(random, template, key(0), other)];
    }
    vec![choose_typed(random, model, key(0))]
}

/// One or two of the newer commands, on two keys that have their type or do not exist.
fn choose_newer(
    random: &mut StdRng,
    commands: &[(&str, &[Template])],
    model: &Model,
    keys: &[String],
) -> Vec<Vec<String>> {
    let key = &keys[random.random_range(0..KEYS)];
    let type_name = model.type_name(key);
    let Some((_, templates)) = commands.iter().find(|(name, _)| *name == type_name) else {
        return vec![choose_typed(random, model, key)];
    };
    let other =
        keys.iter().find(|other| *other != key && [type_name, "none"].contains(&model.type_name(other)));
    let mut commands = Vec::new();
    for _ in 0..random.random_range(1..=2) {
        let template = pick(random, templates);
        commands.push(fill(random, template, key, other.unwrap_or(key)));
    }
    commands
}

fn choose_typed(random: &mut StdRng, model: &Model, key: &str) -> Vec<String> {
    let own = TYPES.into_iter().find(|(name, ..)| *name == model.type_name(key));
    let is_any = random.random_bool(ANY_TYPE_SHARE);
    let (_, read_all, others) = own.filter(|_| !is_any).unwrap_or_else(|| pick(random, &TYPES));
    let template = match others.get(random.random_range(0..=others.len())) {
        _ if own.is_none() && !is_any => others[0],
        Some(other) => other,
        None => read_all,
    };
    fill(random, template, key, "")
}

fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}

fn fill(random: &mut StdRng, template: Template, key: &str, other: &str) -> Vec<String> {
    let word = |word: &&str| match *word {
        KEY => key.to_owned(),
        OTHER => other.to_owned(),
        WORD => pick(random, &WORDS).to_owned(),
        NUMBER => random.random_range(-3..=3).to_string(),
        literal => literal.to_owned(),
    };
    template.iter().map(word).collect()
}

pub async fn read(connection: &mut Connection, keys: &[String], prefix: &str) -> Result<Contents> {
    let mut contents = Contents::new();
    for key in keys {
        let name = &*format!("{prefix}{key}");
        connection.send(&[encode(&["TYPE", name]), encode(&["TTL", name])].concat()).await?;
        let found = connection.reply().await?;
        let ttl = connection.reply().await?;
        let type_name = found.text().with_context(|| format!("TYPE {name}: {found:?}"))?;
        if let Some((_, read_all, _)) = TYPES.into_iter().find(|(known, ..)| *known == type_name) {
            let words: Vec<&str> =
                read_all.iter().map(|word| if *word == KEY { name } else { word }).collect();
            let all = normalized(words[0], &connection.command(&words).await?);
            let expiring_fields =
                if type_name == "hash" { expiring_fields(connection, name).await? } else { BTreeSet::new() };
            contents.insert(
                key.clone(),
                Summary { type_name, expires: ttl != Wire::Integer(-1), expiring_fields, all },
            );
        }
    }
    Ok(contents)
}

/// A cluster of an earlier version refuses HTTL, and has none.
async fn expiring_fields(connection: &mut Connection, key: &str) -> Result<BTreeSet<String>> {
    let count = WORDS.len().to_string();
    let times = connection.command(&[&["HTTL", key, "FIELDS", &count][..], &WORDS].concat()).await?;
    let fields = WORDS.iter().zip(times.items()).filter(|(_, time)| matches!(time, Wire::Integer(0..)));
    Ok(fields.map(|(field, _)| (*field).to_owned()).collect())
}
