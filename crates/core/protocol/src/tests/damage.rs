//! From a client's bytes to a shard's state: arbitrary bytes are parsed the same way however they are split,
//! and a machine that applies the resulting commands stays valid.

use crate::commands::parse;
use crate::resp::encode_request;
use crate::{Authentication, Parsed, Request, RequestDecoder};
use bytes::{Bytes, BytesMut};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use rivermark_commands::command::Settings;
use rivermark_commands::{Batch, Command, NoBlobs, PartBuilder, Query};
use rivermark_stream::Machine;
use rivermark_stream::invariants::check;
use rivermark_types::{DatabaseIndex, SessionId, UnixMillis};

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus/requests");

/// The requests share a few keys and cover every command that reaches a shard.
const LINES: &[&str] = &[
    "XADD s * f v",
    "XADD s NOMKSTREAM MAXLEN ~ 5 LIMIT 10 5-* f v g w",
    "XADD s DELREF IDMP p 1 * f 10",
    "XADD s 2026-02-09-* run_at 2026-02-09T10:00Z",
    "XTRIM s MINID = 3-1 ACKED",
    "XDEL s 5-0 5-1",
    "XDELEX s DELREF IDS 2 5-0 5-1",
    "XSETID s 9-9 ENTRIESADDED 12 MAXDELETEDID 5-0",
    "XGROUP CREATE s g 0 MKSTREAM ENTRIESREAD 3",
    "XGROUP SETID s g 5-0",
    "XGROUP DESTROY s g",
    "XGROUP CREATECONSUMER s g c",
    "XGROUP DELCONSUMER s g c",
    "XREADGROUP GROUP g c COUNT 2 BLOCK 5 NOACK STREAMS s >",
    "XREADGROUP GROUP g c CLAIM 0 MAXCOUNT 9 MAXSIZE 900 STREAMS s >",
    "XREADGROUP GROUP g c STREAMS s 0",
    "XACK s g 5-0 5-1",
    "XACKDEL s g KEEPREF IDS 1 5-0",
    "XNACK s g FAIL IDS 2 5-0 5-1 RETRYCOUNT 3 FORCE",
    "XCLAIM s g d 0 5-0 5-1 IDLE 5 RETRYCOUNT 2 FORCE JUSTID LASTID 5-1",
    "XAUTOCLAIM s g d 0 0 COUNT 5 JUSTID",
    "XCFGSET s IDMP-DURATION 5 IDMP-MAXSIZE 7",
    "XPENDING s g IDLE 0 - + 10 c",
    "XPENDING s g",
    "XRANGE s (5-0 + COUNT 3",
    "XREVRANGE s + -",
    "XRANGEBYSCORE s -inf 2026-02-09 BY f COUNT 3",
    "XREAD COUNT 3 MAXSIZE 100 STREAMS s s $ 0",
    "XLEN s",
    "XINFO STREAM s FULL COUNT 2",
    "XINFO GROUPS s",
    "XINFO CONSUMERS s g",
    "EXPIRE s 100 NX",
    "PEXPIREAT s 5000 GT",
    "PERSIST s",
    "RENAME s t",
    "COPY t s DB 0 REPLACE",
    "DUMP s",
    "RESTORE s 0 x REPLACE",
    "SCAN 0 MATCH [a-z]* COUNT 5 TYPE stream",
    "KEYS *",
    "MEMORY USAGE s SAMPLES 5",
    "OBJECT ENCODING s",
    "DEL s t",
    "FLUSHALL",
];

fn requests() -> impl Strategy<Value = Vec<u8>> {
    vec((select(LINES), any::<bool>()), 1..5).prop_map(|lines| {
        let mut wire = BytesMut::new();
        for (line, inline) in lines {
            if inline {
                wire.extend_from_slice(format!("{line}\r\n").as_bytes());
            } else {
                encode_request(&mut wire, &line.split(' ').collect::<Vec<_>>());
            }
        }
        wire.to_vec()
    })
}

/// Returns the requests decoded from chunks of this size up to the first error, and whether there was one.
fn decoded(input: &[u8], chunk: usize) -> (Vec<Request>, bool) {
    let mut decoder = RequestDecoder::new(Authentication::Done);
    let mut buffer = BytesMut::new();
    let mut requests = Vec::new();
    for chunk in input.chunks(chunk) {
        buffer.extend_from_slice(chunk);
        loop {
            match decoder.decode(&mut buffer) {
                Ok(Some(request)) => requests.push(request),
                Ok(None) => break,
                Err(_) => return (requests, true),
            }
        }
    }
    (requests, false)
}

fn apply(machine: &mut Machine, command: &Command) {
    let mut part = PartBuilder::new(SessionId::NONE, 0, 0);
    part.push(command);
    let batch = Batch { stamp: UnixMillis::new(6).into(), parts: vec![part.finish()] };
    let batch = Batch::decode(&batch.encode()).expect("what was encoded decodes");
    machine.try_apply(&batch, &NoBlobs).expect("nothing is cold");
    assert_eq!(check(machine, &NoBlobs), Ok(()), "after {command:?}");
}

fn run_query(machine: &Machine, query: Query) {
    machine.try_query(UnixMillis::new(7), &query, &NoBlobs).expect("nothing is cold");
}

#[test]
fn damaged_requests_leave_a_valid_machine() {
    rivermark_fuzz::decoder(CORPUS, requests(), |bytes| {
        let (requests, failed) = decoded(bytes, bytes.len().max(1));
        assert_eq!(decoded(bytes, 3), (requests.clone(), failed), "in chunks");
        let mut machine = Machine::new(Settings { block_entries_max: 3, ..Settings::default() });
        for request in requests {
            let mut wire = BytesMut::new();
            let words: Vec<Bytes> = (0..request.len()).filter_map(|index| request.bytes(index)).collect();
            encode_request(&mut wire, &words);
            assert_eq!(decoded(&wire, wire.len()), (vec![request.clone()], false), "as it is written");
            match parse(&request, DatabaseIndex::default()) {
                Ok(Parsed::Command(command)) => apply(&mut machine, &command),
                Ok(Parsed::ReadGroup(read)) => apply(&mut machine, &Command::XReadGroup(read.read)),
                Ok(Parsed::Query(query)) => run_query(&machine, query),
                Ok(Parsed::Read(read)) => run_query(&machine, Query::XRead(read.read)),
                Ok(_) | Err(_) => {}
            }
        }
    });
}
