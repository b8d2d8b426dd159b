//! Values in the encodings that the servers available for tests no longer write, or not yet. The import's tests have the others.

use proptest::prelude::*;
use proptest::sample::select;

use super::fixtures::with_footer;
use crate::{Error, Member, Value, ValuePayload, ValueReader, scan};

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/corpus/values");

/// A type byte with its value, and the members as [`describe`] shows them.
const VALUES: &[(&[u8], &str)] = &[
    (b"\x00\xc1\x39\x30", "12345"),
    (b"\x01\x02\x01a\xc0\x07", "a 7"),
    (b"\x03\x02\x01a\x031.5\x01b\xff", "a:1.5 b:-inf"),
    (b"\x0b\x0c\x02\0\0\0\x02\0\0\0\xff\xff\x00\x01", "-1 256"),
    (b"\x0c\x13\x13\0\0\0\x0d\0\0\0\x02\0\x00\x01a\x03\x032.5\xff", "a:2.5"),
    (b"\x0d\x10\x10\0\0\0\x0d\0\0\0\x02\0\x00\x01f\x03\xfd\xff", "f=12"),
    (b"\x0e\x01\x20\x20\0\0\0\x19\0\0\0\x04\0\x00\xfe\x80\x03\xc0\x00\x01\xfe\x04\0\0\0\xf0\xff\xff\x7f\x09\x40\x02ab\xff", "-128 256 8388607 ab"),
    (b"\x12\x02\x01\x01a\x02\x09\x09\0\0\0\x01\0\x05\x01\xff", "a 5"),
    (b"\x16\x02\x00\x01f\x01v\x09\x01g\x01w", "f=v g=w@9"),
    (b"\x18\x64\0\0\0\0\0\0\0\x01\x01\x01f\x01v", "f=v@100"),
    (b"\x19\x09\0\0\0\0\0\0\0\x0f\x0f\0\0\0\x03\0\x81f\x02\x81v\x02\x09\x01\xff", "f=v@9"),
    (b"\x1d\x00\x0a\x0a\0\0\0\x01\0\x81f\x02\xff\x0c\x0c\0\0\0\x02\0\x07\x01\x81v\x02\xff", "f=v"),
    (b"\x1f\x01\x02\x01f\x01g\x01v\xc0\x09", "f=v g=9"),
];

fn describe(member: Member<'_>) -> String {
    let mut text = member.name.escape_ascii().to_string();
    if !member.value.is_empty() {
        text += &format!("={}", member.value.escape_ascii());
    }
    if member.score != 0.0 {
        text += &format!(":{}", member.score);
    }
    text + &member.deadline.map(|at| format!("@{}", at.get())).unwrap_or_default()
}

fn read(value: &[u8]) -> Result<String, Error> {
    let payload = with_footer(value, 15);
    let mut members = Vec::new();
    ValuePayload::of(&payload).ok_or(Error::InvalidFooter)?.read(1 << 20, &mut |member| {
        members.push(describe(member));
        Ok(())
    })?;
    Ok(members.join(" "))
}

/// As the only key of a file, after a template with the id 7.
fn read_from_file(value: &[u8]) -> Option<String> {
    let (kind, rest) = value.split_at_checked(1)?;
    let file = [b"REDIS0015\xf2\x07\x01\x01f", kind, b"\x01k", rest, b"\xff\0\0\0\0\0\0\0\0"].concat();
    let mut first = None;
    let info = scan(&file[..], file.len() as u64, |record| _ = first.get_or_insert(record.value)).ok()?;
    let Value::Plain(location) = first? else { return None };
    let mut reader = ValueReader::new(&file[location.offset as usize..], &location, &info).ok()?;
    let mut members = Vec::new();
    while reader.read(|member| members.push(describe(member))).ok()? {}
    Some(members.join(" "))
}

#[test]
fn each_encoding_is_read_from_a_payload_and_from_a_file() {
    for (value, expected) in VALUES {
        assert_eq!(read(value).as_deref(), Ok(*expected), "{}", value[0]);
        assert_eq!(read_from_file(value).as_deref(), Some(*expected), "{}", value[0]);
    }
    for by_id in [&b"\x1e\x0c\x0c\0\0\0\x02\0\x07\x01\x81v\x02\xff"[..], b"\x20\x07\x01v"] {
        assert_eq!(read_from_file(by_id).as_deref(), Some("f=v"));
        assert_eq!(read(by_id), Err(Error::Malformed("a hash template's id")));
    }
}

#[test]
fn a_value_that_is_cut_off_or_too_long_is_refused() {
    for (value, _) in VALUES {
        for end in 1..value.len() {
            assert!(read(&value[..end]).is_err(), "{} at {end}", value[0]);
        }
        assert!(read(&[*value, b"x"].concat()).is_err());
    }
    let miscounted = b"\x14\x09\x09\0\0\0\x02\0\x05\x01\xff";
    assert_eq!(read(miscounted), Err(Error::Malformed("the number of packed elements")));
    assert_eq!(read(b"\x03\x01\x01a\x03nan"), Err(Error::Malformed("a score")));
}

#[test]
fn damaged_values_are_refused_or_read() {
    rivermark_fuzz::decoder(CORPUS, select(VALUES).prop_map(|(value, _)| value.to_vec()), |value| {
        drop((read(value), read_from_file(value)));
    });
}
