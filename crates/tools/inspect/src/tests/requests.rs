//! Requests as URLs, and text as JSON.

use crate::{EntriesRequest, GroupColumn, Id, ListRequest, Parameters, Text};
use proptest::prelude::*;

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus/query");

fn query_of(path: &str) -> Parameters {
    Parameters::parse(path.split_once('?').expect("a query").1.as_bytes())
}

#[test]
fn a_damaged_query_is_rejected_or_round_trips() {
    let valid = "stream=(%[0-9A-F]{2}|[a-z+]){0,9}&db=1?[0-5]&group=g(&from=2026-02-09T10:00&id=5-1|&sort=wait&state=ok)";
    rivermark_fuzz::decoder(CORPUS, valid.prop_map(String::into_bytes), |query| {
        if let Ok(request) = EntriesRequest::parse(&Parameters::parse(query)) {
            assert_eq!(EntriesRequest::parse(&query_of(&request.path())), Ok(request));
        }
        if let Ok(request) = ListRequest::<GroupColumn>::parse(&Parameters::parse(query)) {
            assert_eq!(ListRequest::parse(&query_of(&request.path())), Ok(request));
        }
    });
}

#[test]
fn errors_name_the_valid_values() {
    let list = |query| ListRequest::<GroupColumn>::parse(&query_of(query));
    for (valid, invalid, hint) in [
        ("?limit=100000", "?limit=100001", "from 0 to 100000"),
        ("?offset=99950", "?offset=99951", "from 0 to 99950"),
        ("?db=15", "?db=16", "from 0 to 15"),
        ("?sort=WAIT", "?sort=lag", "undelivered, pending"),
        ("?match=a", "?macth=a", "use match"),
    ] {
        assert!(list(valid).is_ok() && list(invalid).is_err_and(|error| error.contains(hint)), "{invalid}");
    }
    assert!(EntriesRequest::parse(&query_of("?stream=s&limit=10000")).is_ok());
    assert!(EntriesRequest::parse(&query_of("?stream=s&limit=10001")).is_err());
}

#[test]
fn a_time_can_be_typed_as_the_page_shows_it() {
    for typed in ["2026-02-09T10:00", " 2026-02-09 10:00:00 UTC", "2026-02-09T11:00+01:00", "1770631200000"] {
        assert_eq!(Id::span(typed).expect(typed).0.to_string(), "1770631200000-0");
    }
}

#[test]
fn binary_values_are_base64_in_json() {
    let texts = [Text::of("ä\n"), Text::of(b"\xff")];
    let json = r#"["ä\n",{"base64":"/w=="}]"#;
    assert_eq!(serde_json::to_string(&texts).expect("plain data"), json);
    assert_eq!(serde_json::from_str::<[Text; 2]>(json).expect("valid"), texts);
}
