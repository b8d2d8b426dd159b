//! What to do about each finding.

use serde::Serialize;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Fix {
    pub text: String,
    /// A command that shows it.
    pub command: Option<String>,
    /// The heading in the manual's page on clients.
    pub section: &'static str,
}

fn fix(section: &'static str, text: impl Into<String>, command: impl Into<Option<String>>) -> Fix {
    Fix { text: text.into(), command: command.into(), section }
}

pub fn add_idempotence(stream: &str, field: Option<&str>) -> Fix {
    let text = "A write may have been applied although its reply never came, so sending it again can add it twice. Send every \
                attempt with IDMP and the same idempotent id; the stream then keeps only the first.";
    let command =
        format!("XADD {stream} IDMP <producer> <{}> * <field> <value> …", field.unwrap_or("event id"));
    fix("Idempotent writes", text, command)
}

pub fn keep_idempotent_id() -> Fix {
    let text = "The attempts used IDMP, but with different producers or idempotent ids. Derive both from the event, so that \
                they stay the same across retries, redeliveries and restarts.";
    fix("Idempotent writes", text, None)
}

pub fn use_distinct_ids() -> Fix {
    let text = "The stream discards a write whose producer and idempotent id it remembers, whatever its fields are. Give each event \
                an id of its own, such as its primary key, and not a counter that starts again after an error or a restart.";
    fix("Idempotent writes", text, None)
}

pub fn widen_window(stream: &str) -> Fix {
    let text = "The attempts used the same IDMP id, but the stream had forgotten it by the time of the retry. Make it remember \
                more ids than a producer has in flight, for longer than it retries.";
    fix("Idempotent writes", text, format!("XCFGSET {stream} IDMP-MAXSIZE 10000 IDMP-DURATION 3600"))
}

pub fn retry() -> Fix {
    let text = "After a broken connection, a timeout, TIMEOUT, TRYAGAIN or CLUSTERDOWN, send the write again, with IDMP, until it \
                is acknowledged.";
    fix("Retries", text, None)
}

pub fn move_instead_of_pop() -> Fix {
    let text = "A popped element exists only in the reply, which a broken connection loses. Move the element to a list of the worker, \
                and remove it there once it is done. At each start and after each broken connection, move what is left in that \
                list back to the queue. Or use a stream with a consumer group.";
    fix("Retries", text, "BLMOVE <queue> <worker's list> LEFT RIGHT 5".to_owned())
}

pub fn recover_moved() -> Fix {
    let text = "A move may have happened although its reply never came. At each start and after each broken connection, let the worker \
                move what is left in its list back to the queue, until the reply is nil. If the program does that later, raise --settle.";
    fix("Retries", text, "LMOVE <worker's list> <queue> RIGHT LEFT".to_owned())
}

pub fn use_one_shard() -> Fix {
    let text = "A script, a transaction with WATCH, and a command such as LMOVE need all their keys on one shard. Run the cluster with \
                one shard, as most job queues need, or give the keys the same hash tag, as in {order}:new and {order}:done.";
    fix("Connecting", text, "rivermark chaos --shards 1 …".to_owned())
}

pub fn add_claim_loop(stream: &str, group: &str) -> Fix {
    let text = "An entry stays pending if its reply is lost or the worker fails before XACK, and reading with > never returns it \
                again. Add a claim loop: every few seconds, claim the idle entries, process them, and acknowledge them with XACK.";
    fix("A worker loop", text, format!("XAUTOCLAIM {stream} {group} <consumer> 5000 0-0 COUNT 100"))
}

pub fn repair_claim_loop() -> Fix {
    let text = "The program has a claim loop, but these entries stayed pending. Run the loop for as long as the worker lives, \
                follow the cursor of XAUTOCLAIM, and send XACK for every claimed entry. If the loop is merely slow, raise --settle.";
    fix("A worker loop", text, None)
}

pub fn answer_deliveries() -> Fix {
    let text = "The group's policy delivers an entry again until it is acknowledged, and the program never sent XACK or XNACK. Send \
                XACK after processing.";
    fix("A worker loop", text, None)
}

pub fn finish_jobs(stream: &str, group: &str) -> Fix {
    let text = "The worker has had these jobs, but did not finish them, and they never leave the group. Send XACK for every job that \
                is done, and let those that keep failing become dead letters. If they merely wait for a retry, raise --settle.";
    fix(
        "A worker loop",
        text,
        format!("XGROUP SETPOLICY {stream} {group} MAXDELIVER 5 DEADLETTER {stream}:dead"),
    )
}

pub fn keep_reading() -> Fix {
    let text = "No worker asked for these jobs. Look in the output for one that has died or hangs; --program NAME=COMMAND reports \
                an exit. If the worker is merely slower than its producer, or than the 20 jobs a second of --feed, raise --settle.";
    fix("A worker loop", text, None)
}

pub fn avoid_dead_letters() -> Fix {
    let text = "The worker failed these jobs, or held them for longer than ACKWAIT, until MAXDELIVER was reached. Send XACK after \
                processing, do not count a broken connection as a failed job, and allow deliveries that faults use up.";
    fix("A worker loop", text, None)
}

pub fn acknowledge_last() -> Fix {
    let text = "A job that is acknowledged is never delivered again. Write the result first, with IDMP, and send XACK only once that \
                has succeeded, also for claimed jobs. Or send both in one MULTI.";
    fix("A worker loop", text, None)
}

pub fn order_by_key(stream: &str, group: &str, field: &str) -> Fix {
    let text = "A group gives the entries of one key to several workers at once, and retries a failed one after its successors. With \
                ORDERFIELD, it delivers an entry only once the earlier ones of its key are finished. The workers need no change.";
    fix("A worker loop", text, format!("XGROUP SETPOLICY {stream} {group} ACKWAIT 30000 ORDERFIELD {field}"))
}

pub fn finish_within_lease() -> Fix {
    let text = "ORDERFIELD starts a key's next job at the XACK, so send that last. A worker that overruns its lease is not stopped, and \
                runs beside the retry and the jobs after it: raise ACKWAIT or send heartbeats, and write results with IDMP. Set the \
                policy before the workers start.";
    fix("A worker loop", text, None)
}

pub fn name_results() -> Fix {
    let text = "No job has a result. Check --results: its field must hold the job's entry id, or the job's value of the same field, \
                or else of --unique.";
    fix("A worker loop", text, None)
}

pub fn acknowledge() -> Fix {
    let text = "With NOACK, an entry whose reply is lost cannot be delivered again. Read without NOACK, send XACK after \
                processing, and add a claim loop.";
    fix("A worker loop", text, None)
}

pub fn keep_pending_entries() -> Fix {
    let text = "An entry must stay until a consumer has received it. Trim with ACKED, or so generously that entries outlive an outage, \
                and claim a consumer's entries before XGROUP DELCONSUMER.";
    fix("A worker loop", text, None)
}

pub fn keep_jobs(stream: &str) -> Fix {
    let text = "Trimming or retention removed jobs that were not finished. Keep more entries, or let XADD fail when the stream is full. \
                A group with DEADLETTER keeps the jobs that it has received. With RETAIN-ACKED 0, create the first group at 0.";
    fix("A worker loop", text, format!("XCFGSET {stream} FULL-ERROR 1"))
}

pub fn keep_position() -> Fix {
    let text = "The program moved the group past these entries. After a reconnect, keep the group as it is: create it only if it is \
                missing, ignore BUSYGROUP, and do not send XGROUP SETID.";
    fix("A worker loop", text, None)
}

pub fn resume_reading() -> Fix {
    let text = "Catch connection errors and timeouts inside the loop, connect to the next address in RIVERMARK_URLS, and read with > \
                again. A consumer that first rereads its own pending entries must go back to > once there are none.";
    fix("Connecting", text, None)
}

pub fn resume_from_last_id() -> Fix {
    let text = "XREAD with $ skips what was added since the last reply. Use $ only for the first read, and then the id of the last \
                entry that was received, also after a reconnect.";
    fix("Retries", text, None)
}

pub fn survive_errors() -> Fix {
    let text = "Its own output says why. If that is a connection error or a timeout, catch it, and go on with the next address in \
                RIVERMARK_URLS.";
    fix("Connecting", text, None)
}

pub fn reconnect() -> Fix {
    let text = "Catch connection errors and timeouts inside the loop, connect to the next address in RIVERMARK_URLS, and go on.";
    fix("Connecting", text, None)
}

pub fn fail_over() -> Fix {
    let text = "Any node serves every stream. Give the client all addresses in RIVERMARK_URLS and a timeout of at most 3 s, \
                so that it leaves a node that is dead, frozen or cut off.";
    fix("Timeouts", text, None)
}
