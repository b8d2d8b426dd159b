//! A source with features that came after the Redis which the tests can install.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

use rivermark_tests::{Cluster, Flavor, RedisServer};

use crate::import::client::Client;
use crate::import::program::{Import, import};

/// Stands in for Redis 8.12. The fields of the hash `ttl:KEY` have the deadlines of the members of the set `KEY`. Returns its port.
fn with_expiring_members(redis: u16) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(("127.0.0.1", redis)) else { return };
            let [mut replies, mut to_client] = [&server, &client].map(|it| it.try_clone().expect("a handle"));
            std::thread::spawn(move || std::io::copy(&mut replies, &mut to_client));
            std::thread::spawn(move || translate(BufReader::new(client), server));
        }
    });
    port
}

fn translate(mut client: BufReader<TcpStream>, mut server: TcpStream) -> Option<()> {
    let length =
        |client: &mut BufReader<TcpStream>| client.lines().next()?.ok()?.get(1..)?.parse::<usize>().ok();
    loop {
        let mut words = Vec::new();
        for _ in 0..length(&mut client)? {
            let mut word = vec![0; length(&mut client)? + 2];
            client.read_exact(&mut word).ok()?;
            words.push(String::from_utf8_lossy(&word[..word.len() - 2]).into_owned());
        }
        if let [name, key, option, ..] = &mut words[..]
            && (&**name, &**option) == ("SPTTL", "MEMBERS")
        {
            (*name, *key, *option) = ("HPTTL".to_owned(), format!("ttl:{key}"), "FIELDS".to_owned());
        }
        let request = words
            .iter()
            .fold(format!("*{}\r\n", words.len()), |all, word| format!("{all}${}\r\n{word}\r\n", word.len()));
        server.write_all(request.as_bytes()).ok()?;
    }
}

#[test]
fn a_set_whose_members_expire_is_refused_by_name_even_if_they_get_their_deadlines_later() {
    let redis = RedisServer::start_flavor(Flavor::Newest, &[]);
    let cluster = Cluster::start(1, 1);
    let (mut old, mut new) =
        (Client::open(with_expiring_members(redis.port())), Client::open(cluster.port(0)));
    for set in ["tokens", "later", "plain"] {
        old.run(&format!("SADD {set} a b; HSET ttl:{set} a 1 b 1"));
    }
    old.run("HEXPIRE ttl:tokens 9999 FIELDS 1 b");
    let mut following = import(&old, &new, "--values --exclude ttl:* --follow");
    following.prints("press Enter");
    old.run("HEXPIRE ttl:later 9999 FIELDS 1 a; ARSET array 1 x");
    following.finish(|| ());
    let expected = [
        r#""tokens": members of the set expire"#,
        r#""later": members of the set expire"#,
        r#"type array: "array""#,
    ];
    following.exits_with(1, &expected);
    assert_eq!([new.number("EXISTS tokens"), new.number("SCARD plain")], [0, 2]);
}

#[test]
fn the_rest_of_a_newer_file_is_copied() {
    let cluster = Cluster::start(1, 1);
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let records = b"REDIS0018\xfe\0\x21\x04bits\x08\x03abc\xf1\0\x01k\x01v\xff\0\0\0\0\0\0\0\0";
    std::fs::write(&file, records).expect("it is writable");
    let line = format!("{} --to 127.0.0.1:{} --values", file.path().display(), cluster.port(0));
    Import::start(&line, &[])
        .exits_with(1, &["RDB version 18, which is newer", r#"1 key of type bitmap: "bits""#, "Not equal"]);
    assert_eq!(Client::open(cluster.port(0)).text("GET k"), "v");
    Import::start(&format!("{line} --accept types"), &[]).exits_with(0, &["as a flag allows", "Equal"]);
}

#[test]
fn values_are_named_before_anything_is_copied_and_also_if_they_appear_later() {
    let redis = RedisServer::start(&[]);
    let cluster = Cluster::start(1, 1);
    let (mut old, mut new) = (Client::open(redis.port()), Client::open(cluster.port(0)));
    old.run("XADD orders 1 a b; LPUSH celery job");
    import(&old, &new, "")
        .exits_with(1, &[r#"type list: "celery""#, "nothing was copied", "--values", "--streams-only"]);
    assert_eq!(new.number("DBSIZE"), 0);
    import(&old, &new, "--exclude celery").exits_with(0, &["Equal: 1 stream"]);
    old.run("DEL celery");
    let mut following = import(&old, &new, "--follow");
    following.prints("press Enter");
    old.run("SET lock me");
    following.finish(|| ());
    following.exits_with(1, &[r#"type string: "lock""#, "Not equal"]);
}
