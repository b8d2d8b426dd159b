//! The shard's time is set back.

use rivermark_commands::command::ResetTime;
use rivermark_commands::{Command, Outcome};

use crate::queues::shards::{START, Shards, ids};

const DAY_MS: u64 = 86_400_000;
const RESET: Command = Command::ResetTime(ResetTime { epoch: 0, back_ms: DAY_MS });

fn reset(shards: &mut Shards) {
    shards.everywhere(&RESET);
    shards.now -= DAY_MS;
    shards.time_epoch = 1;
}

#[test]
fn locks_and_leases_keep_their_remaining_time() {
    let mut shards = Shards::with_account("ACKWAIT 1000 BACKOFF 500", 1);
    shards.ok("SET lock token PX 1000");
    shards.ok("SET gone token PX 100");
    assert_eq!(shards.read("ann", 1).len(), 1);
    shards.wait(400);
    let leased = shards.states();
    reset(&mut shards);
    assert_eq!([shards.integer("PTTL lock"), shards.integer("EXISTS gone")], [600, 0]);
    shards.wait(599);
    assert_eq!(shards.states(), leased);
    shards.wait(1);
    assert_ne!(shards.states(), leased);
    assert_eq!(shards.integer("EXISTS lock"), 0);
}

#[test]
fn a_repeated_reset_and_a_stamp_from_before_it_change_nothing() {
    let mut shards = Shards::with_account("ACKWAIT 1000", 1);
    shards.ok("SET lock token PX 1000");
    shards.everywhere(&RESET);
    reset(&mut shards);
    assert_eq!(shards.integer("PTTL lock"), 1000);
}

#[test]
fn delayed_entries_keep_their_ids_and_their_remaining_time() {
    let mut shards = Shards::with_account("ACKWAIT 1000", 1);
    shards.run("XADD timed * n 1");
    shards.ok("XCFGSET timed DELAY-FIELD at");
    let kept = ids(&shards.run("XADD timed * at +2s"));
    let cancelled = ids(&shards.run("XADD timed * at +3s"))[0];
    reset(&mut shards);
    assert_eq!(shards.run(&format!("XDEL timed {cancelled}")), Outcome::Integer(1));
    assert_eq!(shards.ms("XINFO EXPORT timed DELAYED 0"), [shards.now + 2000], "an import gets the due time");
    let sooner = ids(&shards.run("XADD timed * at +1s"));
    for (wait_ms, length) in [(999, 1), (1, 2), (999, 2), (1, 3), (5000, 3)] {
        shards.wait(wait_ms);
        assert_eq!(shards.integer("XLEN timed"), length);
    }
    assert_eq!(ids(&shards.run("XRANGE timed - +"))[1..], [sooner, kept].concat());
    assert_eq!(shards.ms("XADD timed * n 2"), [START + 2000], "ids do not go back");
    assert_eq!(shards.ms("XADD new * n 1"), [shards.now]);
    shards.wait(DAY_MS);
    assert_eq!(
        shards.ms("XADD timed * at +1s"),
        [shards.now + 1000],
        "real time has passed the stream's ids"
    );
}

#[test]
fn idempotent_ids_keep_their_duration() {
    let mut shards = Shards::with_account("ACKWAIT 1000", 1);
    let adds = ["XADD j IDMP p before * n 1", "XADD j IDMP p after * n 1"];
    let before = shards.run(adds[0]);
    reset(&mut shards);
    let first = [before, shards.run(adds[1])];
    shards.wait(99_999);
    assert_eq!(adds.map(|add| shards.run(add)), first);
    shards.wait(1);
    assert!(adds.iter().all(|add| !first.contains(&shards.run(add))));
}
