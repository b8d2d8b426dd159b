//! Finds the lengths of replies, so that they can be counted without being kept.

/// The reply at the start of a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Front {
    /// A whole reply of this many bytes.
    Reply(usize),
    /// An error reply of this many bytes.
    Error(usize),
    /// More bytes are needed.
    Incomplete,
}

/// Measures the reply at the front of `bytes`. It knows the types of RESP2, since these commands get no
/// others.
pub fn front(bytes: &[u8]) -> Front {
    match measure(bytes) {
        None => Front::Incomplete,
        Some(length) if bytes[0] == b'-' => Front::Error(length),
        Some(length) => Front::Reply(length),
    }
}

fn measure(bytes: &[u8]) -> Option<usize> {
    let line_end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    let after_line = line_end + 2;
    let number = || -> i64 {
        std::str::from_utf8(&bytes[1..line_end]).ok().and_then(|t| t.parse().ok()).unwrap_or(-1)
    };
    match bytes[0] {
        b'$' => match usize::try_from(number()) {
            Err(_) => Some(after_line),
            Ok(length) => Some(after_line + length + 2).filter(|end| *end <= bytes.len()),
        },
        b'*' => (0..number().max(0)).try_fold(after_line, |at, _| Some(at + measure(bytes.get(at..)?)?)),
        _ => Some(after_line),
    }
}

/// The strings in a whole reply, in their order, whichever arrays contain them.
pub fn strings(reply: &[u8]) -> Vec<&[u8]> {
    let (mut found, mut rest) = (Vec::new(), reply);
    while let Some(line_end) = rest.windows(2).position(|pair| pair == b"\r\n") {
        let (line, after) = (&rest[..line_end], &rest[line_end + 2..]);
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
        assert_eq!(strings(b"*-1\r\n"), [&b""[..]; 0]);
        assert_eq!((number(b":17\r\n"), number(b"+OK\r\n")), (Some(17), None));
    }

    #[test]
    fn replies_are_measured_whole() {
        for (bytes, expected) in [
            (&b"+OK\r\n"[..], Front::Reply(5)),
            (b"-ERR x\r\n+OK\r\n", Front::Error(8)),
            (b"$3\r\nabc\r\n", Front::Reply(9)),
            (b"$3\r\nabc", Front::Incomplete),
            (b"$-1\r\n", Front::Reply(5)),
            (b"*2\r\n:1\r\n$1\r\na\r\n", Front::Reply(15)),
            (b"*2\r\n:1\r\n", Front::Incomplete),
            (b"*-1\r\n", Front::Reply(5)),
            (b"", Front::Incomplete),
        ] {
            assert_eq!(front(bytes), expected, "{:?}", bytes.escape_ascii().to_string());
        }
    }
}
