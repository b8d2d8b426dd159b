//! Sends the commands of counters and sequences inside scripts, so that their checkers also show that a script is applied once and whole.

use anyhow::{Result, ensure};
use rand::RngExt;

use crate::workload::values::caller::{Caller, Failure, Outcome};

/// Runs the commands in its JSON argument, and returns their replies.
const EACH: &str = "\
local replies = {}
for i, words in ipairs(cjson.decode(ARGV[1])) do replies[i] = redis.pcall(unpack(words)) end
return replies";

/// It writes the sum, and so undoes any increment that comes between its read and its entry in the log.
const ADD: &str = "\
local sum = (redis.call('GET', KEYS[1]) or 0) + ARGV[1]
redis.call('SET', KEYS[1], sum)
return sum";

/// Has more writes than a log entry keeps decoded. Every sum on its way would show if only some of them were applied.
const ADD_IN_STEPS: &str = "\
for step = 1, 1100 do redis.call('INCR', KEYS[1]) end
return redis.call('INCRBY', KEYS[1], ARGV[1] - 1100)";

const READ: &str = "return redis.call('GET', KEYS[1])";
const READ_TIME: &str = "local time = redis.call('TIME') return time[1] * 1000000 + time[2]";

/// Replies as GET does.
pub async fn read(caller: &mut Caller, key: &str) -> Outcome {
    caller.call(&["EVAL_RO", READ, "1", key]).await
}

/// No two scripts get the same TIME, even if they only read.
pub async fn check_times(caller: &mut Caller, key: &str) -> Result<()> {
    let read_time: &[&str] = &["EVAL_RO", READ_TIME, "1", key];
    if let [Ok(first), Ok(second)] = &caller.pipeline(&[read_time, read_time]).await[..] {
        ensure!(first != second, "two scripts have got the time {first:?}");
    }
    Ok(())
}

/// Replies as EXEC does. All keys must be on the shard of `key`.
pub async fn run_each(caller: &mut Caller, key: &str, commands: &[Vec<String>]) -> Outcome {
    let json = serde_json::to_string(commands).expect("texts are JSON");
    caller.call(&["EVAL", EACH, "1", key, &json]).await
}

/// Loads its script and its function only once, so the cluster must keep both through all faults.
#[derive(Default)]
pub struct Adder {
    hash: Option<String>,
    has_function: bool,
}

impl Adder {
    /// Replies as INCRBY does.
    pub async fn add(&mut self, caller: &mut Caller, key: &str, amount: &str) -> Outcome {
        if self.hash.is_none() {
            self.hash = caller.call(&["SCRIPT", "LOAD", ADD]).await.ok().and_then(|hash| hash.text());
        } else if !self.has_function {
            let library = format!(
                "#!lua name=counters\nredis.register_function('add', function(KEYS, ARGV) {ADD} end)"
            );
            self.has_function = caller.call(&["FUNCTION", "LOAD", &library]).await.is_ok();
        } else if caller.random.random_ratio(1, 20) {
            // A failure leaves nothing to check.
            _ = add_and_delete_library(caller).await;
        }
        let words = match (caller.random.random_range(0..3), &self.hash) {
            _ if caller.random.random_ratio(1, 15) => ["EVAL", ADD_IN_STEPS, "1", key, amount],
            (0, Some(hash)) => ["EVALSHA", hash, "1", key, amount],
            (1, _) if self.has_function => ["FCALL", "add", "1", key, amount],
            _ => ["EVAL", ADD, "1", key, amount],
        };
        caller.call(&words).await
    }
}

async fn add_and_delete_library(caller: &mut Caller) -> Result<(), Failure> {
    let name = format!("f{}", caller.random.random::<u64>());
    let library = format!("#!lua name={name}\nredis.register_function('{name}', function() end)");
    for (words, count) in [(["FUNCTION", "LOAD", &library], 1), (["FUNCTION", "DELETE", &name], 0)] {
        caller.call(&words).await?;
        let listed = caller.call(&["FUNCTION", "LIST", "LIBRARYNAME", &name]).await?;
        assert_eq!(listed.items().len(), count, "after {words:?}: {listed:?}");
    }
    Ok(())
}
