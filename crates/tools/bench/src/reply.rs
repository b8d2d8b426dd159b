//! Takes values out of replies, with as little work as possible: the load shares the CPUs with the servers.

/// The strings in a whole reply, in their order, whichever arrays contain them.
pub fn strings(reply: &[u8]) -> Vec<&[u8]> {
    let mut found = Vec::new();
    let mut rest = reply;
    while let Some(line_end) = rest.iter().position(|byte| *byte == b'\r') {
        let line = &rest[..line_end];
        let after = &rest[line_end + 2..];
        let length = line.strip_prefix(b"$").and_then(digits).filter(|length| length + 2 <= after.len());
        rest = match length {
            Some(length) => {
                found.push(&after[..length]);
                &after[length + 2..]
            }
            None => after,
        };
    }
    found
}

/// The id, the field and the value of each entry in a reply to XREAD or XREADGROUP of one stream.
pub fn entries(reply: &[u8]) -> Vec<[&[u8]; 3]> {
    strings(reply).get(1..).unwrap_or_default().as_chunks().0.to_vec()
}

/// The value of an integer reply.
pub fn number(reply: &[u8]) -> Option<u64> {
    digits(reply.strip_prefix(b":")?.strip_suffix(b"\r\n")?).map(|number| number as u64)
}

fn digits(text: &[u8]) -> Option<usize> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_come_in_order_and_numbers_as_such() {
        let reply = b"*1\r\n*2\r\n$1\r\nk\r\n*1\r\n*2\r\n$3\r\n1-0\r\n*2\r\n$0\r\n\r\n$4\r\n\r\n$9\r\n";
        assert_eq!(strings(reply), [&b"k"[..], b"1-0", b"", b"\r\n$9"]);
        assert_eq!(entries(reply), [[&b"1-0"[..], b"", b"\r\n$9"]]);
        assert_eq!(entries(b"*-1\r\n").len(), 0);
        assert_eq!(strings(b"*-1\r\n"), [&b""[..]; 0]);
        assert_eq!((number(b":17\r\n"), number(b"+OK\r\n")), (Some(17), None));
    }
}
