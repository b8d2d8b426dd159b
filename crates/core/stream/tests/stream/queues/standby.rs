//! The guards of a suspended stream, the role of a shard, and the identities of streams.

use std::collections::BTreeSet;

use rivermark_commands::command::{AssignedRole, IfExists, OutboxCommand, Restore, Resume, Role};
use rivermark_commands::outcome::{Transfer, Transfers};
use rivermark_commands::{Command, NoBlobs, Outcome, Query, Rejection, StateMachine};
use rivermark_types::{DatabaseIndex, ShardId, StreamIdentity, StreamKey, UnixMillis, versions};

use super::shards::{Shards, cluster_info};
use crate::text::{command, key};

/// Jobs 1 and 2 are finished, 3 is pending, and 4 and 5 are undelivered.
fn queue(version: u32) -> Shards {
    let mut shards = Shards::at_version(version);
    shards.everywhere(&Command::ClusterInfo(Box::new(cluster_info())));
    shards.ok("XGROUP CREATE j g 0 MKSTREAM");
    shards.ok("XGROUP SETPOLICY j g ACKWAIT 1000 MAXDELIVER 1 DEADLETTER {j}dead");
    for id in 1..=5 {
        shards.run(&format!("XADD j {id} f v"));
    }
    for _ in 0..3 {
        shards.run("XREADGROUP GROUP g ann COUNT 1 STREAMS j >");
    }
    assert_eq!(shards.integer("XACK j g 1 2"), 2);
    shards
}

#[test]
fn a_client_trims_only_finished_jobs_from_a_suspended_stream() {
    let mut shards = queue(versions::STANDBY);
    shards.ok("XIMPORT BEGIN j");
    assert_eq!(shards.integer("XTRIM j MAXLEN 2"), 0);
    assert_eq!(shards.integer("XTRIM j MAXLEN 3"), 2);
    shards.run("XADD j MAXLEN 1 6 f v");
    shards.ok("XCFGSET j FULL-ERROR 1");
    assert_eq!(shards.run("XADD j MAXLEN 1 7 f v"), Outcome::Rejected(Rejection::QueueFull));
    assert_eq!(shards.ms("XRANGE j - +"), [3, 4, 5, 6]);
}

#[test]
fn the_log_of_the_previous_release_is_replayed_without_these_guards() {
    let mut shards = queue(versions::ACCOUNTS);
    shards.ok("XCFGSET j FULL-ERROR 1");
    shards.ok("XIMPORT BEGIN j");
    shards.run("XADD j MAXLEN 1 6 f v");
    assert_eq!(shards.ms("XRANGE j - +"), [6]);
}

#[test]
fn no_lease_ends_on_a_standby_and_an_earlier_role_is_ignored() {
    let mut shards = queue(versions::STANDBY);
    let set_role = |role, epoch| Command::SetRole(AssignedRole { role, epoch });
    shards.everywhere(&set_role(Role::Standby { follower: 7 }, 5));
    shards.everywhere(&set_role(Role::Primary, 4));
    shards.wait(10_000);
    assert_eq!(shards.run("XACK j g 3"), Outcome::Rejected(Rejection::ReadOnly));
    assert_eq!(shards.integer("XLEN {j}dead"), 0);
    shards.everywhere(&set_role(Role::Primary, 6));
    shards.wait(10_000);
    assert_eq!(shards.integer("XLEN {j}dead"), 1);
}

#[test]
fn the_changes_show_a_dead_letter_until_it_is_in_its_stream() {
    let report = |shards: &Shards| {
        let mut has_messages = false;
        let mut blocking_values = Vec::new();
        for shard in &shards.both {
            let query = Query::Changes { after: 0, seen: None };
            let outcome = shard.fresh.try_query(UnixMillis::new(shards.now), &query, &NoBlobs);
            let Ok(Outcome::Changes(changes)) = outcome else { panic!("{outcome:?}") };
            has_messages |= changes.has_messages;
            blocking_values.extend(changes.blocking_values);
        }
        (has_messages, blocking_values)
    };
    let mut shards = queue(versions::STANDBY);
    shards.ok("XGROUP SETPOLICY j g DEADLETTER dead");
    shards.run("SET dead value");
    shards.apply_at(0, &[command("XNACK j g FATAL IDS 1 3")]);
    assert_eq!(report(&shards), (true, vec![]));
    shards.relay();
    assert_eq!(report(&shards), (false, vec![key("dead")]));
    shards.run("DEL dead");
    assert_eq!(report(&shards), (false, vec![]));
}

fn transfers(shards: &Shards, index: usize) -> Transfers {
    let query = Query::Changes { after: 1, seen: None };
    let outcome = shards.both[index].fresh.try_query(UnixMillis::new(shards.now), &query, &NoBlobs);
    let Ok(Outcome::Changes(changes)) = outcome else { panic!("{outcome:?}") };
    changes.transfers
}

#[test]
fn the_sender_lists_a_transfer_at_once_and_its_message_until_it_has_arrived() {
    let mut shards = queue(versions::STANDBY);
    shards.ok("XGROUP SETPOLICY j g DEADLETTER dead");
    assert_eq!(transfers(&shards, 0).sent, None);
    for shard in &mut shards.both {
        shard.fresh.note_applied(1);
    }
    shards.is_relay_down = true;
    shards.run("XNACK j g FATAL IDS 1 3");
    let Transfers { sent, in_outbox, .. } = transfers(&shards, 0);
    assert_eq!(sent, Some(vec![Transfer { from: key("j"), to: key("dead"), is_redrive: false }]));
    assert_eq!(in_outbox.len(), 1);

    shards.is_relay_down = false;
    shards.relay();
    assert_eq!(transfers(&shards, 0).in_outbox, []);
    shards.is_relay_down = true;
    assert_eq!(shards.redrive("j", "dead"), 1);
    let Transfers { sent, in_outbox, .. } = transfers(&shards, 1);
    assert_eq!(sent, Some(vec![Transfer { from: key("dead"), to: key("j"), is_redrive: true }]));
    assert_eq!(in_outbox.len(), 1);
}

fn identity(shards: &mut Shards, key: &str) -> StreamIdentity {
    let Outcome::Bytes(text) = shards.run(&format!("XINFO IDENTITY {key}")) else {
        panic!("{key} is no stream")
    };
    StreamIdentity::parse(&text).expect("a valid identity")
}

#[test]
fn only_a_renamed_stream_keeps_its_uid_whichever_release_has_created_it() {
    for created_in in [versions::ACCOUNTS, versions::STANDBY] {
        let mut shards = queue(created_in);
        shards.everywhere(&Command::Version(versions::STANDBY));
        let first = identity(&mut shards, "j");
        shards.ok("RENAME j {j}old");
        assert_eq!(identity(&mut shards, "{j}old"), first);

        let mut uids = BTreeSet::from([first.uid]);
        for creation in ["XADD j 5 f v", "XADD j 5 f v", "COPY {j}old j"] {
            shards.run("DEL j");
            shards.run(creation);
            assert!(uids.insert(identity(&mut shards, "j").uid), "{creation}");
        }
        let Outcome::Bytes(payload) = shards.run("DUMP {j}old") else { panic!("no dump") };
        let key = StreamKey::new(DatabaseIndex::default(), "j".into());
        shards.apply(&Command::Restore(Restore {
            key,
            deadline: None,
            payload,
            if_exists: IfExists::Replace,
        }));
        assert!(uids.insert(identity(&mut shards, "j").uid));

        let now = UnixMillis::new(shards.now);
        let resume = Resume {
            shard: ShardId::new(1),
            recovery: 1,
            now,
            peers: Vec::new(),
            slot_epoch: 0,
            slots: Vec::new(),
        };
        shards.everywhere(&OutboxCommand::Resume(resume).into());
        assert!(uids.insert(identity(&mut shards, "{j}old").uid));
    }
}

#[test]
fn a_stream_begins_a_generation_when_its_last_id_goes_back() {
    let mut shards = queue(versions::STANDBY);
    let first = identity(&mut shards, "j");
    shards.ok("XSETID j 9");
    assert_eq!(identity(&mut shards, "j"), first);
    shards.ok("XSETID j 8");
    assert_eq!(identity(&mut shards, "j"), StreamIdentity { generation: 1, ..first });
}
