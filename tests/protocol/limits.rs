//! Request limits: for each, the largest request that is served and the smallest that is not.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use rivermark_tests::Cluster;

use crate::protocol::TIMEOUT;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// Everything that the server sends in reply to these bytes until it closes. The client sends nothing else.
fn response_to(cluster: &Cluster, chunks: &[&[u8]]) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", cluster.port(0))).expect("the node listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    // The server may close the connection while the client is still sending.
    let sent = chunks.iter().try_for_each(|chunk| stream.write_all(chunk));
    let _ = sent.and_then(|()| stream.shutdown(Shutdown::Write));
    let mut received = Vec::new();
    match stream.read_to_end(&mut received) {
        Err(error) if error.kind() != std::io::ErrorKind::ConnectionReset => panic!("{error}"),
        _ => String::from_utf8_lossy(&received).into_owned(),
    }
}

#[test]
fn lines() {
    let cluster = Cluster::start(1, 1);
    // An inline request without its line ending.
    let line = |bytes: usize| [&b"PING "[..], &vec![b'x'; bytes - 5]].concat();
    let response = response_to(&cluster, &[&line(64 * KIB), b"\n"]);
    assert!(
        response.starts_with("$65531\r\nxxx") && response.len() == 65531 + 10,
        "{:?}",
        response.get(..80)
    );
    let response = response_to(&cluster, &[&line(64 * KIB + 1), b"\n"]);
    assert_eq!(response, "-ERR Protocol error: too big inline request\r\n");
    // The number of arguments, and the length of one. No number this long is valid, but the error shows which
    // limit it met.
    for (begin, what, invalid) in [
        ("*", "too big mbulk count string", "invalid multibulk length"),
        ("*1\r\n$", "too big bulk count string", "invalid bulk length"),
    ] {
        let digits = vec![b'1'; 64 * KIB];
        let response = response_to(&cluster, &[begin.as_bytes(), &digits[1..], b"\r\n"]);
        assert_eq!(response, format!("-ERR Protocol error: {invalid}\r\n"));
        let response = response_to(&cluster, &[begin.as_bytes(), &digits, b"\r\n"]);
        assert_eq!(response, format!("-ERR Protocol error: {what}\r\n"));
    }
}

#[test]
fn sizes() {
    let cluster = Cluster::start(1, 1);
    let longest = vec![b'x'; 64 * MIB];
    // `proto-max-bulk-len`.
    let response = response_to(&cluster, &[b"*2\r\n$4\r\nECHO\r\n$67108864\r\n", &longest, b"\r\n"]);
    assert!(
        response.starts_with("$67108864\r\nxxx") && response.len() == 64 * MIB + 13,
        "{:?}",
        response.get(..80)
    );
    assert_eq!(
        response_to(&cluster, &[b"*2\r\n$4\r\nECHO\r\n$67108865\r\n"]),
        "-ERR Protocol error: invalid bulk length\r\n"
    );
    // The number of arguments: one more than allowed is refused at once, and for the greatest number the
    // server waits.
    assert_eq!(response_to(&cluster, &[b"*2147483647\r\n$4\r\nPING\r\n"]), "");
    assert_eq!(
        response_to(&cluster, &[b"*2147483648\r\n"]),
        "-ERR Protocol error: invalid multibulk length\r\n"
    );
    // `client-query-buffer-limit` applies to the whole request, including its framing. Beyond it, the
    // connection ends without a reply.
    let begin = [&b"*3\r\n$6\r\nEXISTS\r\n$67108864\r\n"[..], &longest, b"\r\n"].concat();
    let header = b"$67100000\r\n".len();
    let remaining = 128 * MIB - begin.len() - header - 2;
    for (bytes, expected) in [
        (remaining, "-ERR command is larger than the server accepts, which is 16 MiB\r\n"),
        (remaining + 1, ""),
    ] {
        let last = format!("${bytes}\r\n");
        assert_eq!(
            response_to(&cluster, &[&begin, last.as_bytes(), &longest[..bytes], b"\r\n"]),
            expected,
            "{bytes}"
        );
    }
}

#[test]
fn unauthenticated_clients() {
    let cluster = Cluster::start(1, 1);
    let mut operator = cluster.connect(0);
    operator.command(&["CONFIG", "SET", "requirepass", "secret"]).expect("an answer");
    let echo = |bytes: usize| {
        let value = vec![b'x'; bytes];
        [format!("*2\r\n$4\r\nECHO\r\n${bytes}\r\n").as_bytes(), &value, b"\r\n"].concat()
    };
    let exists = |arguments: usize| {
        let keys = b"$1\r\nk\r\n".repeat(arguments - 1);
        [format!("*{arguments}\r\n$6\r\nEXISTS\r\n").as_bytes(), &keys].concat()
    };
    let login = b"AUTH secret\r\n";
    assert_eq!(response_to(&cluster, &[&exists(10)]), "-NOAUTH Authentication required.\r\n");
    assert_eq!(
        response_to(&cluster, &[&exists(11)]),
        "-ERR Protocol error: unauthenticated multibulk length\r\n"
    );
    assert_eq!(response_to(&cluster, &[login, &exists(11)]), "+OK\r\n:0\r\n");
    assert_eq!(response_to(&cluster, &[&echo(16 * KIB)]), "-NOAUTH Authentication required.\r\n");
    assert_eq!(
        response_to(&cluster, &[&echo(16 * KIB + 1)]),
        "-ERR Protocol error: unauthenticated bulk length\r\n"
    );
    assert!(response_to(&cluster, &[login, &echo(16 * KIB + 1)]).starts_with("+OK\r\n$16385\r\nxxx"));
}
