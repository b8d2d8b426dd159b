//! Encodings: valid bytes decode to the original value, and invalid ones are rejected.

use proptest::prelude::*;
use rivermark_cluster::command::SetUser;
use rivermark_cluster::users::{
    CommandRule, CommandRules, KeyAccess, KeyPattern, Login, PasswordHash, Passwords, Patterns,
    PayloadChecks, RuleAction, Selector, User,
};
use rivermark_cluster::{Command, DecodeError, Machine, Node, Setting, Topology};
use rivermark_types::NodeId;

use crate::strategies::{command, commands, machine, node};

#[test]
fn the_encoding_is_stable() {
    // These bytes were written by the first release. If this fails, the logs and snapshots of running
    // clusters cannot be read.
    let bytes = Command::AddNode(node(300)).encode();
    let expected = b"\x01\x02\x35\x01\x02\xac\x02\x02\x0enode-300:16379\x03\x0dnode-300:6379\x04\x0dnode-300:8379\x05\x01\x01";
    assert_eq!(bytes.escape_ascii().to_string(), expected.escape_ascii().to_string());
    let with_tls = Node { resp_tls_address: "n:1".to_owned(), ..node(300) };
    let bytes = Command::AddNode(with_tls).encode();
    assert!(bytes.ends_with(b"\x05\x01\x01\x06\x03n:1"), "{}", bytes.escape_ascii());
    assert_eq!(Command::RemoveNode(NodeId::new(1)).encode()[..], *b"\x01\x05\x03\x01\x01\x01");
    assert_eq!(machine(3, 3, 3).digest(), 0x0fba_7195_4446_f1f1);
    let set = Command::SetUser(SetUser { name: "bob".into(), replaces: 7, user: full_user() });
    let bytes = set.encode();
    assert_eq!(bytes.escape_ascii().to_string(), SET_USER);
    let removal = Command::RemoveUsers(["bob".into(), "eve".into()].into());
    assert_eq!(removal.encode()[..], *b"\x01\x0a\x0a\x01\x03bob\x01\x03eve");
}

/// Sets user `bob` to [`full_user`], replacing revision 7.
const SET_USER: &str = "\\x01\\tj\\x01\\x03bob\\x02\\x01\\x07\\x03`\\x01\\x01\\x01\\x03 \\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x07\\x04\\x01\\x01\\x05#\\x01\\x01\\x01\\x02\\x0b\\x01\\x01\\x00\\x02\\x06@admin\\x04\\x06\\x01\\x01\\x01\\x02\\x01a\\x04\\x06\\x01\\x01\\x02\\x02\\x01b\\x05\\x01\\x01\\x06\\x11\\x02\\t\\x01\\x01\\x01\\x02\\x04xadd\\x03\\x01\\x01\\x06\\x01c";

/// A user in which every field differs from the default.
fn full_user() -> User {
    let key = |access, pattern: &'static str| KeyPattern { access, pattern: pattern.into() };
    let rule = |action, subject: &'static str| CommandRule { action, subject: subject.into() };
    let root = Selector {
        commands: CommandRules { initial: RuleAction::Allow, rules: vec![rule(RuleAction::Deny, "@admin")] },
        keys: Patterns::Some(vec![key(KeyAccess::Read, "a"), key(KeyAccess::Write, "b")]),
        channels: Patterns::All,
        ..Selector::default()
    };
    let other = Selector {
        commands: CommandRules { initial: RuleAction::Deny, rules: vec![rule(RuleAction::Allow, "xadd")] },
        keys: Patterns::All,
        channels: Patterns::Some(vec!["c".into()]),
        ..Selector::default()
    };
    User {
        login: Login::Enabled,
        passwords: Passwords::AnyOf(vec![PasswordHash([7; 32])]),
        payload_checks: PayloadChecks::Skipped,
        root,
        selectors: vec![other],
    }
}

#[test]
fn users_are_in_the_snapshot_and_the_encoded_topology() {
    let mut changed = machine(1, 1, 1);
    changed.apply(&Command::SetUser(SetUser { name: "bob".into(), replaces: 0, user: full_user() }));
    changed.apply(&Command::SetUser(SetUser { name: "eve".into(), replaces: 0, user: User::default() }));
    let topology = changed.topology();
    assert_eq!(Topology::decode(&topology.encode()).as_ref(), Ok(&*topology));
    assert_eq!(topology.users().get(b"bob").map(|record| &record.user), Some(&full_user()));
    assert_eq!(Machine::restore(&changed.snapshot()), Ok(changed));
}

#[test]
fn newer_bytes_are_refused_where_skipping_would_diverge() {
    let snapshot = machine(3, 1, 3).snapshot();
    let topology = machine(3, 1, 3).topology().encode();
    let with_field = |bytes: &[u8]| [bytes, b"\x7f\x02hi"].concat();

    let unknown = |what| DecodeError::Unknown { what, number: 0x7f };
    assert_eq!(Machine::restore(&with_field(&snapshot)), Err(unknown("snapshot field")));
    assert_eq!(Command::decode(b"\x01\x7f\x00"), Err(unknown("command")));
    assert_eq!(Command::decode(b"\x01\x05\x06\x01\x01\x01\x7f\x01x"), Err(unknown("command field")));
    assert_eq!(Topology::decode(&with_field(&topology)), Ok((*machine(3, 1, 3).topology()).clone()));
    assert_eq!(Command::decode(b"\x02"), Err(DecodeError::Version(2)));
    assert_eq!(Command::decode(b""), Err(DecodeError::Malformed));
    assert_eq!(Command::decode(b"\x01"), Err(DecodeError::Missing("command")));
}

#[test]
fn a_snapshot_that_violates_an_invariant_is_refused() {
    let bytes = machine(3, 1, 3).snapshot();
    // The last node id in the last replica list. It is 1, encoded as one byte of content after tag 2.
    let at = bytes
        .windows(6)
        .rposition(|window| window == b"\x02\x01\x01\x03\x07\x01")
        .expect("shard 1's replicas");
    let mut bad = bytes.to_vec();
    bad[at + 2] = 9;
    assert!(
        matches!(Machine::restore(&bad), Err(DecodeError::Inconsistent(_))),
        "{:?}",
        Machine::restore(&bad)
    );
}

#[test]
fn settings_are_part_of_the_state() {
    let mut changed = machine(1, 1, 1);
    changed.apply(&Command::SetSettings([(Setting::StreamNodeMaxEntries, 1)].into()));
    assert_eq!(Machine::restore(&changed.snapshot()), Ok(changed));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn commands_round_trip(command in command()) {
        prop_assert_eq!(Command::decode(&command.encode()), Ok(command));
    }

    #[test]
    fn machines_round_trip_and_agree(commands in commands(), cut in any::<prop::sample::Index>()) {
        let cut = cut.index(commands.len());
        let mut first = Machine::new();
        let mut second = Machine::new();
        for (i, command) in commands.iter().enumerate() {
            if i == cut {
                second = Machine::restore(&second.snapshot()).expect("its own snapshot");
            }
            let decoded = Command::decode(&command.encode()).expect("its own encoding");
            prop_assert_eq!(first.apply(command), second.apply(&decoded));
        }
        prop_assert_eq!(&first, &second);
        prop_assert_eq!(first.digest(), second.digest());
        let topology = first.topology();
        prop_assert_eq!(Topology::decode(&topology.encode()), Ok((*topology).clone()));
    }
}
