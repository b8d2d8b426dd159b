//! The estimate of a reply decides how many reads a connection has in flight, so one that is far too low defeats the limit on the
//! memory of clients.

use bytes::Bytes;
use rivermark_commands::codec::WireValue;
use rivermark_commands::query::{Keys, Scan};
use rivermark_commands::{NoBlobs, Outcome, Query};
use rivermark_protocol::Parsed;
use rivermark_stream::Machine;
use rivermark_types::{DatabaseIndex, KeyPosition, UnixMillis};

use super::{batch_of, machine};
use crate::fresh::AllFresh;
use crate::text::{command, parse};

/// For the fields that every outcome of a kind has.
const FIXED_BYTES_MAX: usize = 256;

/// Answers a query, and checks its estimate.
pub fn answer(machine: &Machine, now: u64, query: &Query) -> Outcome {
    let now = UnixMillis::new(now);
    let outcome = machine.query(now, query);
    let mut encoded = Vec::new();
    outcome.encode(&mut encoded);
    let bytes = encoded.len();
    let estimate = machine.estimate_bytes(now, query, &NoBlobs);
    assert!(bytes <= 4 * estimate + FIXED_BYTES_MAX, "{bytes} bytes were estimated at {estimate}: {query:?}");
    outcome
}

#[test]
fn large_replies_have_large_estimates() {
    let long = "x".repeat(2000);
    let mut machine = machine();
    let mut lines = vec!["XGROUP CREATE s g 0 MKSTREAM".to_owned(), format!("XADD large * f {long}")];
    for number in 0..100 {
        lines.push("XADD s * f v".to_owned());
        lines.push(format!("XREADGROUP GROUP g {long}{number} COUNT 1 STREAMS s >"));
        lines.push(format!("XGROUP CREATE groups {long}{number} 0 MKSTREAM"));
        lines.push(format!("XADD {{tag}}{long}{number} * f v"));
    }
    for line in lines {
        machine.apply(&batch_of(1, &[command(&line)]));
    }
    let slot = rivermark_types::Slot::of(b"tag").get();
    for line in [
        "XINFO CONSUMERS s g",
        "XPENDING s g",
        "XPENDING s g - + 100",
        "XINFO STREAM s FULL COUNT 1",
        "XINFO STREAM s FULL COUNT 0",
        "XINFO STREAM large",
        "XINFO GROUPS groups",
        "DUMP groups",
        "XREAD STREAMS large +",
        &format!("CLUSTER GETKEYSINSLOT {slot} 100"),
    ] {
        let query = match parse(line) {
            Parsed::Query(query) => query,
            Parsed::Read(read) => Query::XRead(read.read),
            other => panic!("{other:?} is no query"),
        };
        let mut encoded = Vec::new();
        answer(&machine, 1, &query).encode(&mut encoded);
        assert!(encoded.len() > FIXED_BYTES_MAX, "{line}: the reply is too small to show anything");
    }
    let database = DatabaseIndex::default();
    let pattern = Bytes::from("*");
    answer(&machine, 1, &Query::Keys(Keys { database, pattern }));
    answer(
        &machine,
        1,
        &Query::Scan(Scan { database, from: KeyPosition::START, count: 50, key_type: None, pattern: None }),
    );
}
