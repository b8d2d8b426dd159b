//! Queues for tests, written as `TIME WHO COMMAND ARGUMENTS => REPLY; …`.
//!
//! The time is that of the shard's clock, which is read before and after each call. Calls follow each other, except that one
//! which begins with `&` overlaps the previous one. An entry is named by the milliseconds of its id, and its payload is the same
//! number. The reply `?` is none.

use rivermark_oracle::operation::{ClaimForm, Delivery, Entry, Wait};
use rivermark_oracle::queues::{
    Call, Failover, FinalGroup, FinalQueue, Letter, NackMode, Policy, Queue, Request, Source,
};
use rivermark_oracle::{Account, Reply};
use rivermark_types::EntryId;

const GROUP: &str = "g";

pub fn id(ms: u64) -> EntryId {
    EntryId::new(ms, 0)
}

fn entry(ms: u64) -> Entry {
    Entry { id: id(ms), payload: ms.to_string() }
}

/// From the numbers in the order of XINFO POLICY. The last may be missing.
pub fn account(numbers: &[u64]) -> Option<Account> {
    let &[offered, acknowledged, open, dead_lettered, discarded, lost, ref rest @ ..] = numbers else {
        return None;
    };
    Some(Account { offered, acknowledged, open, dead_lettered, discarded, lost, filtered: rest.iter().sum() })
}

pub fn numbers(text: &str) -> Vec<u64> {
    text.split_whitespace().filter_map(|word| word.parse().ok()).collect()
}

pub fn queue(policy: &Policy, script: &str) -> Queue {
    let mut queue = Queue { groups: [(GROUP.to_owned(), policy.clone())].into(), ..Queue::default() };
    let mut now_ns = 0;
    let mut began_ns = 0;
    for line in script.split(';').map(str::trim) {
        let (command, reply) = line.trim_start_matches('&').split_once("=>").unwrap_or((line, ""));
        let mut words = command.trim().splitn(4, ' ');
        let mut word = || words.next().unwrap_or_default();
        let ms = word().parse().expect("a time");
        let consumer = word();
        let name = word();
        let arguments = word();
        now_ns += 100;
        began_ns = if line.starts_with('&') { began_ns + 1 } else { now_ns };
        let reading = || Some(Reply::Added { id: id(ms) });
        push(&mut queue, (now_ns - 20, now_ns - 10), "", Request::ReadClock, reading());
        if name == "failover" {
            queue.failovers.push(Failover { after_ns: now_ns, by_ns: now_ns });
        } else {
            let request = request(name, arguments);
            let reply = (reply.trim() != "?").then(|| self::reply(&request, &numbers(reply)));
            push(&mut queue, (began_ns, now_ns + 10), consumer, request, reply);
        }
        push(&mut queue, (now_ns + 20, now_ns + 30), "", Request::ReadClock, reading());
    }
    queue.calls.sort_by_key(|call| call.invoked_ns);
    for (number, call) in queue.calls.iter_mut().enumerate() {
        call.number = number;
    }
    queue
}

/// A consumer such as `a2` is `a` on another connection.
fn push(
    queue: &mut Queue,
    (invoked_ns, ended_ns): (u64, u64),
    consumer: &str,
    request: Request,
    reply: Option<Reply>,
) {
    let is_of_stream = matches!(
        request,
        Request::ReadClock | Request::Add { .. } | Request::Delete { .. } | Request::Range { .. }
    );
    queue.calls.push(Call {
        number: 0,
        connection: consumer.bytes().fold(0, |number, byte| number << 8 | u64::from(byte)),
        invoked_ns,
        ended_ns: if reply.is_some() { ended_ns } else { u64::MAX },
        group: if is_of_stream { "" } else { GROUP }.to_owned(),
        consumer: consumer.trim_end_matches('2').to_owned(),
        request,
        reply,
    });
}

fn request(name: &str, arguments: &str) -> Request {
    let numbers = numbers(arguments);
    let ids = numbers.iter().copied().map(id).collect();
    let take = |source| Request::Take { source, count: 2 };
    match name {
        "add" => Request::Add {
            payload: numbers[0].to_string(),
            due_ms: numbers.get(1).copied(),
            is_idempotent: true,
        },
        "delete" => Request::Delete { id: id(numbers[0]) },
        "range" => Request::Range { count: 10 },
        "read" => take(Source::Next(Wait::No)),
        "history" => take(Source::History),
        "claim" => take(Source::Claim),
        "renew" => Request::Renew { ids, form: ClaimForm::IdsOnly },
        "ack" => Request::Ack { ids },
        "silent" => Request::Nack { ids, mode: NackMode::Silent },
        "fail" => Request::Nack { ids, mode: NackMode::Fail },
        "fatal" => Request::Nack { ids, mode: NackMode::Fatal },
        "delconsumer" => Request::DeleteConsumer,
        "pause" => Request::Pause { ms: numbers[0] },
        "redrive" => Request::Redrive { count: 1 },
        _ => panic!("no command {name}"),
    }
}

/// An XADD without a written reply gets the id that is its payload, and a count is 1.
fn reply(request: &Request, numbers: &[u64]) -> Reply {
    let entries = numbers.iter().copied().map(entry);
    let first = numbers.first().copied();
    match request {
        Request::Add { payload, .. } => {
            Reply::Added { id: id(first.unwrap_or(payload.parse().expect("a number"))) }
        }
        Request::Range { .. } => Reply::Entries { entries: entries.collect() },
        Request::Take { .. } | Request::Renew { .. } => Reply::Deliveries {
            entries: entries.map(|Entry { id, payload }| Delivery { id, payload: Some(payload) }).collect(),
        },
        Request::Pause { .. } => Reply::Done,
        _ => Reply::Count { count: first.unwrap_or(1) },
    }
}

/// A final state such as `entries 1 2, added 2, max-deliver 1, dead-lettered 1`. The reasons list the dead letters.
pub fn final_state(text: &str) -> FinalQueue {
    let list =
        |name: &str| numbers(text.split(", ").find_map(|part| part.strip_prefix(name)).unwrap_or_default());
    let number = |name: &str| list(name).first().copied().unwrap_or_default();
    let letters = ["max-deliver", "fatal", "trimmed"].into_iter().flat_map(|reason| {
        list(reason).into_iter().map(|ms| Letter {
            id: id(ms),
            payload: ms.to_string(),
            reason: reason.to_owned(),
            deliveries: 2,
        })
    });
    let group = FinalGroup {
        pending: list("pending").into_iter().map(id).collect(),
        letters: letters.collect(),
        dead_lettered: number("dead-lettered"),
        owed: number("owed"),
        lost: number("lost"),
        missed: number("missed"),
        account: account(&list("account")),
    };
    let entries = list("entries").into_iter().map(entry).collect();
    FinalQueue { entries, added: number("added"), groups: [(GROUP.to_owned(), group)].into() }
}
