//! Routes, and the commands and queries of migrations.

use super::*;
use crate::Part;

fn slot() -> impl Strategy<Value = Slot> {
    (0..rivermark_types::SLOT_COUNT).prop_map(|raw| Slot::new(raw).expect("in range"))
}

fn shard() -> impl Strategy<Value = ShardId> {
    any::<u32>().prop_map(ShardId::new)
}

fn route() -> impl Strategy<Value = Route> {
    let any_route = (any::<u64>(), vec((shard(), any::<u64>()), 0..3));
    let any_route = any_route.prop_map(|(slot_epoch, receivers)| Route { slot_epoch, receivers });
    prop_oneof![Just(Route::default()), any_route]
}

fn migration_command() -> impl Strategy<Value = MigrationCommand> {
    let lists = (vec((slot(), shard()), 0..3), vec((shard(), any::<u64>()), 0..3), vec(shard(), 0..3));
    let map = (shard(), any::<u64>(), lists, vec(any::<u64>(), 0..3)).prop_map(
        |(shard, epoch, (owners, slot_epochs, fenced), migrations)| {
            MigrationCommand::SetMap(SlotMap { shard, epoch, owners, slot_epochs, fenced, migrations })
        },
    );
    let ranges = || vec((slot(), slot()), 0..3);
    prop_oneof![
        map,
        (any::<u64>(), ranges()).prop_map(|(id, kept)| MigrationCommand::Detach { id, kept }),
        (any::<u64>(), shard(), ranges()).prop_map(|(id, source, owned)| MigrationCommand::Attach {
            id,
            source,
            owned
        }),
    ]
}

proptest! {
    #[test]
    fn migrations_round_trip(command in migration_command(), epoch: u64) {
        assert_round_trip(&Command::from(command));
        assert_round_trip(&Query::Drained { epoch });assert_round_trip(&Query::ReadIndex);
        assert_round_trip(&Query::SlotEpoch(epoch));
    }

    #[test]
    fn a_route_belongs_to_the_next_command_only(routed in vec((route(), command()), 0..5)) {
        let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
        routed.iter().for_each(|(route, command)| part.push_routed(route, command));
        let part = part.finish();
        prop_assert_eq!(part.check(), Ok(()));
        let (mut commands, mut read) = (part.iter(), Vec::new());
        while let Some(command) = commands.next() {
            read.push((commands.take_route().unwrap_or_default(), command.expect("it was checked")));
        }
        prop_assert_eq!(read, routed);
    }
}

#[test]
fn the_default_route_is_not_written() {
    let mut encoded = Vec::new();
    encode_route(&Route::default(), &mut encoded);
    encode_route(&Route { slot_epoch: 7, receivers: vec![(ShardId::new(2), 5)] }, &mut encoded);
    assert_eq!(encoded, [96, 7, 1, 2, 5]);
}

#[test]
fn a_route_needs_a_command() {
    let check = |commands: &'static [u8]| {
        let commands = Bytes::from_static(commands);
        Part { session: SessionId::NONE, first_sequence: 0, acknowledged_below: 0, count: 1, commands }
            .check()
    };
    assert_eq!(check(&[96, 7, 0, 36]), Ok(()));
    assert_eq!(check(&[96, 7]), Err(DecodeError::UnexpectedEnd));
    assert_eq!(check(&[96, 7, 0]), Err(DecodeError::UnexpectedEnd));
    assert_eq!(check(&[96, 7, 0, 96, 7, 0, 36]), Err(DecodeError::UnknownTag { kind: "Command", tag: 96 }));
}

#[test]
fn the_rejections_of_migrations_round_trip() {
    assert_round_trip(&Outcome::Rejected(Rejection::Resharded));
    assert_round_trip(&Outcome::Rejected(Rejection::Fenced));
}

#[test]
fn a_migration_is_no_step_of_a_transaction() {
    let step = Step::Command(MigrationCommand::Detach { id: 1, kept: Vec::new() }.into());
    let packed = Transaction { watches: Vec::new(), steps: vec![step] }.pack();
    assert_eq!(Transaction::unpack(&packed), Err(DecodeError::Invalid("step of a transaction")));
}
