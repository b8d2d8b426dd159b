//! A stream that moves to another shard as references to its blobs.

use rivermark_commands::{Query, Tiered};
use rivermark_stream::OutboxMessage;
use rivermark_types::versions;

use super::history::{add, ask, batch, cold_stream, found, run, xrange};
use super::outbox_v2::{PAIR, message_id};
use super::*;
use crate::host::Host;
use crate::text::command;

fn step(host: &mut Host, command: OutboxCommand) -> Outcome {
    let outcome = run(host, command.into());
    host.restart();
    outcome
}

/// Returns the receiver, which has the sender's files, the attempt, and the stream.
fn provisional() -> (Host, u64, Arc<LeavingStream>) {
    let [mut sender, mut receiver] = [100, 7].map(cold_stream);
    sender.apply(&batch(&[Command::Version(versions::ACCOUNTS), xreadgroup("s", 3), command("RENAME s a")]));
    receiver.apply(&batch(&[Command::Version(versions::ACCOUNTS), command("RENAME s own")]));
    let moved = Move { from: key("a"), to: key("s"), kind: MoveKind::Rename, if_exists: IfExists::Keep };
    step(&mut sender, OutboxCommand::BeginMove { shard_pair: PAIR, moved, memory: MemoryCheck::Skip });
    step(&mut sender, OutboxCommand::Decide { message_id: message_id(0), target: MoveTarget::Missing });
    let Some(OutboxMessage::Stream(stream)) = sender.machine.outbox_message(message_id(0)) else {
        panic!("no stream")
    };
    let message = InboxMessage::Reserve(Reservation { key: key("s"), bytes: 0, memory: MemoryCheck::Skip });
    step(
        &mut receiver,
        OutboxCommand::Deliver { message_id: message_id(0), message, via: DeliveryPath::OutboxRelay },
    );
    let attach = OutboxCommand::AttachStream {
        message_id: message_id(0),
        records: stream.shared_records().expect("small"),
    };
    let attempt = step(&mut receiver, attach.clone());
    assert_eq!(step(&mut receiver, attach), attempt, "a second leader gets the same attempt");
    assert_eq!(attempt, Outcome::Integer(receiver.machine.last_attach() as i64));
    assert!(receiver.machine.roots().provisional[0].sections.len() > 1);
    receiver.files.written.extend(sender.files.written);
    let attempt = receiver.machine.last_attach();
    (receiver, attempt, stream)
}

fn commit(attempt: u64) -> OutboxCommand {
    OutboxCommand::CommitStream { message_id: message_id(0), attempt }
}

#[test]
fn a_committed_stream_has_its_entries_and_groups_and_none_was_written_again() {
    let (mut receiver, attempt, _) = provisional();
    assert!(
        matches!(ask(&receiver, &Query::XLen(key("s"))), Ok(Outcome::Rejected(_))),
        "the key is reserved"
    );
    assert_eq!(receiver.machine.committed_by(&batch(&[commit(attempt).into()]).encode()), [attempt]);
    assert_eq!(step(&mut receiver, commit(attempt + 1)), Outcome::Nil);
    let files = receiver.files.written.len();
    assert_eq!([(); 2].map(|()| step(&mut receiver, commit(attempt))), [Outcome::Done, Outcome::Done]);
    assert_eq!((receiver.files.written.len(), receiver.machine.roots().provisional.len()), (files, 0));
    run(&mut receiver, add(101, b"v", None));
    assert_eq!(found(&receiver, &xrange(1, 101)), Vec::from_iter(1..=101));
    assert_eq!(run(&mut receiver, command("XACK s g 1 2 3 4")), Outcome::Integer(3));
    assert_eq!(check(&receiver.machine, &receiver.files), Ok(()));
}

#[test]
fn pieces_replace_a_provisional_stream() {
    let (mut receiver, attempt, stream) = provisional();
    let mut pieces = StreamPieces::new(stream);
    let mut outcome = Outcome::Nil;
    for index in 0.. {
        let Some(piece) = pieces.next(&receiver.files).expect("intact") else { break };
        let if_exists = IfExists::Keep;
        outcome = step(
            &mut receiver,
            OutboxCommand::ReceivePiece { message_id: message_id(0), index, piece, if_exists },
        );
        assert_eq!(receiver.machine.provisional_roots(attempt), None);
    }
    assert_eq!((outcome, step(&mut receiver, commit(attempt))), (Outcome::Done, Outcome::Done));
    assert_eq!(found(&receiver, &xrange(1, 101)), Vec::from_iter(1..=100));
    assert_eq!(check(&receiver.machine, &receiver.files), Ok(()));
}
