//! The commands that the operations of a history stand for.

use rivermark_oracle::Operation;
use rivermark_oracle::operation::{ClaimForm, Cursor, GroupFrom, Idempotence, ReadFrom, Wait};
use rivermark_types::EntryId;

/// The entry field that holds the payload token.
pub const FIELD: &str = "payload";
/// How long a blocking read waits. It is short, so that clients keep making progress.
pub(crate) const BLOCK_MS: &str = "300";

/// The command's arguments, or `None` for an operation that this workload does not send.
pub fn words(operation: &Operation) -> Option<Vec<String>> {
    let mut words = Words::default();
    match operation {
        Operation::Xadd { key, payload, idempotence, max_len: None } => {
            words.add(["XADD", key]);
            if let Some(Idempotence { producer, number }) = idempotence {
                words.add(["IDMP", producer, number]);
            }
            words.add(["*", FIELD, payload]);
        }
        Operation::Xlen { key } => words.add(["XLEN", key]),
        Operation::Xrange { key, start, end, count } => {
            words.add(["XRANGE", key, &start.to_string(), &end.to_string()]);
            words.count(*count);
        }
        Operation::Xrevrange { key, start, end, count } => {
            words.add(["XREVRANGE", key, &end.to_string(), &start.to_string()]);
            words.count(*count);
        }
        Operation::Xread { key, from: ReadFrom::After(id), count, wait } => {
            words.add(["XREAD"]);
            words.count(*count);
            words.wait(*wait);
            words.add(["STREAMS", key, &id.to_string()]);
        }
        Operation::XgroupCreate { key, group, cursor: Cursor::At(id) } => {
            words.add(["XGROUP", "CREATE", key, group, &id.to_string(), "MKSTREAM"]);
        }
        Operation::Xreadgroup { key, group, consumer, from: GroupFrom::New, count, wait, .. } => {
            words.add(["XREADGROUP", "GROUP", group, consumer]);
            words.count(*count);
            words.wait(*wait);
            words.add(["STREAMS", key, ">"]);
        }
        Operation::Xack { key, group, ids } => {
            words.add(["XACK", key, group]);
            words.0.extend(ids.iter().map(EntryId::to_string));
        }
        Operation::Xautoclaim {
            key,
            group,
            consumer,
            min_idle_ms,
            start,
            count,
            form: ClaimForm::Entries,
        } => {
            words.add(["XAUTOCLAIM", key, group, consumer, &min_idle_ms.to_string(), &start.to_string()]);
            words.count(Some(*count));
        }
        _ => return None,
    }
    Some(words.0)
}

#[derive(Default)]
struct Words(Vec<String>);

impl Words {
    fn add<const N: usize>(&mut self, words: [&str; N]) {
        self.0.extend(words.map(str::to_owned));
    }

    fn count(&mut self, count: Option<usize>) {
        if let Some(count) = count {
            self.add(["COUNT", &count.to_string()]);
        }
    }

    fn wait(&mut self, wait: Wait) {
        if wait == Wait::Block {
            self.add(["BLOCK", BLOCK_MS]);
        }
    }
}
