//! Damaged messages of a link are refused, or read as something that survives being encoded and decoded again.

use bytes::Bytes;
use proptest::sample::select;
use prost::Message;
use rivermark_commands::batch::Part;
use rivermark_commands::codec::Reader;
use rivermark_commands::command::Acknowledgement;
use rivermark_commands::command::XDel;
use rivermark_commands::{Command, Outcome, PartBuilder, PartOutcome, Query};
use rivermark_fuzz::decoder;
use rivermark_types::ConsumerName;
use rivermark_types::{DatabaseIndex, EntryId, GroupName, SessionId, StreamKey};
use rivermark_wire::peer as wire;
use wire::answer::Answer;
use wire::request::Verb;

use crate::endpoint::{GroupWait, Refusal, WaitCondition};
use crate::link::messages::*;

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus/");

fn key() -> StreamKey {
    StreamKey::new(DatabaseIndex::new(3).expect("in range"), Bytes::from_static(b"s"))
}

fn verbs() -> Vec<Verb> {
    let mut part = PartBuilder::new(SessionId::new(7), 2, 1);
    part.push(&Command::XDel(XDel { key: key(), ids: vec![EntryId::new(5, 1)] }));
    part.push(&Command::Delete(vec![key()]));
    let mut encoded = Vec::new();
    part.finish().encode(&mut encoded);
    let group = WaitCondition::Group(GroupWait {
        consumer: ConsumerName::new("c".into()),
        acknowledgement: Acknowledgement::Explicit,

        group: GroupName::new(Bytes::from_static(b"g")),
        keys: vec![key(), key()],
        count: Some(3),
        claim_min_idle_ms: Some(9),
    });
    let entries = WaitCondition::Entries(vec![(key(), EntryId::new(5, 1))]);
    vec![
        Verb::Propose(wire::Propose { part: encoded.into(), count: 2 }),
        Verb::Query(wire::QueryAll {
            queries: encode_queries(&[Query::XLen(key()), Query::Dump(key())]),
            count: 2,
            vote: Some(wire::FollowerVote { replica: 2, term: 3, leader: 1 }),
        }),
        Verb::Wait(condition_to_wire(&group)),
        Verb::Wait(condition_to_wire(&entries)),
        Verb::Rearm(wire::Rearm {}),
        Verb::FindLeader(wire::FindLeader {}),
    ]
}

fn check_request(request: wire::Request) {
    match request.verb {
        Some(Verb::Propose(propose)) => {
            let mut reader = Reader::new(&propose.part);
            let Ok(part) = Part::decode(&mut reader) else { return };
            if part.check().is_ok() {
                assert!(part.iter().all(|command| command.is_ok()), "apply takes it for granted");
            }
        }
        Some(Verb::Query(query)) => {
            let Ok(queries) = decode_queries(&query.queries) else { return };
            assert_eq!(decode_queries(&encode_queries(&queries)), Ok(queries));
        }
        Some(Verb::Wait(wait)) => {
            let Ok(condition) = condition_from_wire(wait) else { return };
            assert_eq!(condition_from_wire(condition_to_wire(&condition)), Ok(condition));
        }
        _ => {}
    }
}

#[test]
fn damaged_requests_are_rejected_or_round_trip() {
    let request = |(tag, verb)| wire::Request { tag, shard: 1, verb: Some(verb) };
    let all: Vec<wire::Request> = (1..).zip(verbs()).map(request).collect();
    let hello = wire::Hello { from_node: 1, to_node: 2, cluster_id: vec![7; 16].into() };
    let valid: Vec<Vec<u8>> = all
        .chunks(2)
        .map(|some| wire::LinkRequest { hello: Some(hello.clone()), requests: some.to_vec() })
        .map(|message| message.encode_to_vec())
        .collect();
    decoder(&format!("{CORPUS}link-request"), select(valid), |bytes| {
        let Ok(message) = wire::LinkRequest::decode(bytes) else { return };
        message.requests.into_iter().for_each(check_request);
    });
}

#[test]
fn damaged_answers_are_rejected_or_round_trip() {
    let outcomes = [Outcome::Integer(7), Outcome::Bytes(Bytes::from_static(b"bytes")), Outcome::Done];
    let piece = |bytes| Answer::Piece(wire::Piece { bytes, last: true });
    let answers = [
        piece(encode_outcomes(&outcomes)),
        piece(encode_part_outcome(&PartOutcome::Applied(outcomes.to_vec()))),
        Answer::Refusal(refusal_to_wire(Refusal::NotLeader { leader: None })),
        Answer::Moved(wire::Moved { leader: 3 }),
    ];
    let response =
        |answer| wire::LinkResponse { answers: vec![wire::Answer { tag: 1, answer: Some(answer) }] };
    let valid: Vec<Vec<u8>> = answers.map(|answer| response(answer).encode_to_vec()).into();
    decoder(&format!("{CORPUS}link-response"), select(valid), |bytes| {
        let Ok(message) = wire::LinkResponse::decode(bytes) else { return };
        for answer in message.answers.into_iter().filter_map(|answer| answer.answer) {
            match answer {
                Answer::Piece(piece) => {
                    if let Ok(outcomes) = decode_outcomes(&piece.bytes) {
                        assert_eq!(decode_outcomes(&encode_outcomes(&outcomes)), Ok(outcomes));
                    }
                    if let Ok(outcome) = decode_part_outcome(&piece.bytes) {
                        assert_eq!(decode_part_outcome(&encode_part_outcome(&outcome)), Ok(outcome));
                    }
                }
                Answer::Refusal(refusal) => {
                    let read = refusal_from_wire(&refusal);
                    assert_eq!(refusal_from_wire(&refusal_to_wire(read)), read);
                }
                _ => {}
            }
        }
    });
}
