//! Translates the calls of a queue into commands, and their replies back.

use rivermark_oracle::operation::{ClaimForm, Reply, Wait};
use rivermark_oracle::queues::{Letter, NackMode, Policy, Request, Retention, Source};
use rivermark_resp::Reply as Wire;
use rivermark_types::EntryId;

use crate::commands::{BLOCK_MS, FIELD};
use crate::queues::plans::Plan;
use crate::replies::{Shape, field, id, payload_field, single_stream_entries};

const DUE_FIELD: &str = "due";
const KEY_FIELD: &str = "key";

fn owned(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

fn with_ids(before: &[&str], ids: &[EntryId], after: &[&str]) -> Vec<String> {
    [owned(before), ids.iter().map(EntryId::to_string).collect(), owned(after)].concat()
}

pub fn words(plan: &Plan, group: &str, consumer: &str, request: &Request) -> Vec<String> {
    let key = &*plan.queue.key;

    match request {
        Request::ReadClock => owned(&["XADD", &plan.clock_key, "MAXLEN", "1", "*", "tick", ""]),
        Request::Add { payload, due_ms, is_idempotent } => {
            let idempotence = if *is_idempotent { owned(&["IDMP", "producer", payload]) } else { Vec::new() };
            let due = due_ms.map(|ms| owned(&[DUE_FIELD, &ms.to_string()])).unwrap_or_default();
            let keyed = plan
                .queue
                .key_of(payload)
                .map(|key| owned(&[KEY_FIELD, &key.to_string()]))
                .unwrap_or_default();
            [owned(&["XADD", key]), idempotence, owned(&["*", FIELD, payload]), due, keyed].concat()
        }
        Request::Delete { id } => with_ids(&["XDEL", key], &[*id], &[]),
        Request::Range { count } => owned(&["XREVRANGE", key, "+", "-", "COUNT", &count.to_string()]),
        Request::Take { source: Source::Claim, count } => {
            owned(&["XAUTOCLAIM", key, group, consumer, "1", "0", "COUNT", &count.to_string()])
        }
        Request::Take { source, count } => {
            let block: &[&str] =
                if *source == Source::Next(Wait::Block) { &["BLOCK", BLOCK_MS] } else { &[] };
            let from = if *source == Source::History { "0" } else { ">" };
            let read = owned(&["XREADGROUP", "GROUP", group, consumer, "COUNT", &count.to_string()]);
            [read, owned(block), owned(&["STREAMS", key, from])].concat()
        }
        Request::Renew { ids, form } => with_ids(
            &["XCLAIM", key, group, consumer, "0"],
            ids,
            if *form == ClaimForm::IdsOnly { &["JUSTID"] } else { &[] },
        ),
        Request::Ack { ids } => with_ids(&["XACK", key, group], ids, &[]),
        Request::Nack { ids, mode } => {
            let mode = match mode {
                NackMode::Silent => "SILENT",
                NackMode::Fail => "FAIL",
                NackMode::Fatal => "FATAL",
            };
            with_ids(&["XNACK", key, group, mode, "IDS", &ids.len().to_string()], ids, &[])
        }
        Request::DeleteConsumer => owned(&["XGROUP", "DELCONSUMER", key, group, consumer]),
        Request::Pause { ms } => owned(&["XGROUP", "SETPOLICY", key, group, "PAUSE", &ms.to_string()]),
        Request::Redrive { count } => owned(&["XGROUP", "REDRIVE", key, group, "COUNT", &count.to_string()]),
    }
}

/// The commands that create a queue. Each can be repeated.
pub fn creation(plan: &Plan) -> Vec<Vec<String>> {
    let key = &*plan.queue.key;
    let mut commands = Vec::new();
    for (group, policy) in &plan.queue.groups {
        let Policy {
            ack_wait_ms,
            backoff_ms,
            max_deliver,
            dead_letter,
            max_pending,
            prefetch,
            close_wait_ms,
            is_ordered,
            max_queued,
            filter,
        } = policy;
        let backoff = backoff_ms.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
        let dead_letter = dead_letter.as_deref().unwrap_or_default();
        let mut set =
            owned(&["XGROUP", "SETPOLICY", key, group, "BACKOFF", &backoff, "DEADLETTER", dead_letter]);
        let numbers = [
            ("ACKWAIT", ack_wait_ms),
            ("MAXDELIVER", max_deliver),
            ("MAXPENDING", max_pending),
            ("PREFETCH", prefetch),
            ("CLOSEWAIT", close_wait_ms),
        ];
        set.extend(numbers.iter().flat_map(|(option, value)| owned(&[option, &value.to_string()])));
        if *is_ordered {
            set.extend(owned(&["ORDERFIELD", KEY_FIELD, "MAXQUEUED", &max_queued.to_string()]));
        }
        if !filter.is_empty() {
            let keys = filter.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
            set.extend(owned(&["FILTER", &format!("{KEY_FIELD}={keys}")]));
        }
        commands.extend([owned(&["XGROUP", "CREATE", key, group, "0", "MKSTREAM"]), set]);
    }
    let retention = match plan.queue.retention {
        Retention::Forever => Vec::new(),
        Retention::AgeSeconds(seconds) => owned(&["RETAIN-AGE", &seconds.to_string()]),
        Retention::Bytes(bytes) => owned(&["RETAIN-BYTES", &bytes.to_string()]),
        Retention::UntilAcked => owned(&["RETAIN-ACKED", "0"]),
    };
    let delay = if plan.delays { owned(&["DELAY-FIELD", DUE_FIELD]) } else { Vec::new() };
    // The window is longer than any retries in a run.
    commands.push(
        [owned(&["XCFGSET", key, "IDMP-DURATION", "86400", "IDMP-MAXSIZE", "100"]), retention, delay]
            .concat(),
    );
    commands
}

/// `None` if it has the wrong type for the command.
pub fn parse_reply(key: &str, request: &Request, wire: &Wire) -> Option<Reply> {
    let (shape, part) = match request {
        Request::ReadClock | Request::Add { .. } => (Shape::Id, wire),
        Request::Range { .. } => (Shape::Entries, wire),
        Request::Take { source: Source::Claim, .. } => (Shape::Deliveries, wire.items().get(1)?),
        Request::Take { .. } => (Shape::Deliveries, single_stream_entries(wire, key)?),
        Request::Renew { .. } => (Shape::Deliveries, wire),
        Request::Pause { .. } => (Shape::Done, wire),
        _ => (Shape::Count, wire),
    };
    shape.parse(part, payload_field)
}

/// `None` unless it is a dead letter from this group.
pub fn letter(item: &Wire, key: &str, group: &str) -> Option<Letter> {
    let fields = item.items().get(1)?;
    let text = |name| field(fields, name)?.text();
    let letter = Letter {
        id: id(field(fields, "dead-letter-id")?)?,
        payload: text(FIELD)?,
        reason: text("dead-letter-reason")?,
        deliveries: text("dead-letter-deliveries")?.parse().ok()?,
    };
    (text("dead-letter-stream")? == key && text("dead-letter-group")? == group).then_some(letter)
}
