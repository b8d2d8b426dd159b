//! Compares two idle clusters, using only ordinary client commands.

use std::collections::BTreeSet;

use anyhow::{bail, ensure};
use rivermark_tests::{Connection, Reply};

const DATABASES: u8 = 16;
const PAGE: &[u8] = b"1000";

/// Compares users, settings, and every stream with its entries, counters, groups, consumers, pending entries and expiry.
/// Returns the number of streams.
///
/// # Errors
/// Describes the first difference.
pub fn compare(ports: [u16; 2]) -> anyhow::Result<usize> {
    let mut clusters = ClusterPair([Connection::open(ports[0])?, Connection::open(ports[1])?]);
    clusters.same(&[b"ACL", b"LIST"])?;
    clusters.same(&[b"CONFIG", b"GET", b"stream-*", b"cluster-redirects"])?;
    let mut count = 0;
    for database in 0..DATABASES {
        clusters.same(&[b"SELECT", database.to_string().as_bytes()])?;
        let keys = clusters.ask(&[b"KEYS", b"*"])?;
        for key in keys.iter().flat_map(Reply::items).map(bulk).collect::<BTreeSet<_>>() {
            clusters.compare_stream(key).map_err(|error| error.context(format!("in database {database}")))?;
            count += 1;
        }
    }
    Ok(count)
}

struct ClusterPair([Connection; 2]);

impl ClusterPair {
    fn compare_stream(&mut self, key: &[u8]) -> anyhow::Result<()> {
        self.same(&[b"PEXPIRETIME", key])?;
        let groups = self.same(&[b"XINFO", b"GROUPS", key])?;
        let pending =
            groups.items().iter().flat_map(|group| group.items().chunks(2)).filter_map(|pair| match pair {
                [name, Reply::Integer(count)] if bulk(name) == b"pending" => Some(*count),
                _ => None,
            });
        self.same(&[
            b"XINFO",
            b"STREAM",
            key,
            b"FULL",
            b"COUNT",
            pending.fold(1, i64::max).to_string().as_bytes(),
        ])?;
        // A dump also has the idempotent ids, but only small streams can be dumped.
        let [first, second] = self.ask(&[b"DUMP", key])?;
        if first != second || first.is_error() {
            self.compare_entries(key)?;
        }
        ensure!(first == second, "the dumps of {} differ", key.escape_ascii());
        Ok(())
    }

    fn compare_entries(&mut self, key: &[u8]) -> anyhow::Result<()> {
        let mut start = b"-".to_vec();
        while let Some(last) = self.same(&[b"XRANGE", key, &start, b"+", b"COUNT", PAGE])?.items().last() {
            start = [b"(", bulk(&last.items()[0])].concat();
        }
        Ok(())
    }

    fn same(&mut self, words: &[&[u8]]) -> anyhow::Result<Reply> {
        let [first, second] = self.ask(words)?;
        if first != second || first.is_error() {
            let [first, second] = first_difference(&first, &second).map(|reply| format!("{reply:?}"));
            bail!(
                "{}: {first:.300} in the first cluster, {second:.300} in the second",
                words.join(&b' ').escape_ascii()
            );
        }
        Ok(first)
    }

    fn ask(&mut self, words: &[&[u8]]) -> anyhow::Result<[Reply; 2]> {
        Ok([self.0[0].command(words)?, self.0[1].command(words)?])
    }
}

fn first_difference<'a>(first: &'a Reply, second: &'a Reply) -> [&'a Reply; 2] {
    let inner = first.items().iter().zip(second.items()).find(|(first, second)| first != second);
    inner.map_or([first, second], |(first, second)| first_difference(first, second))
}

fn bulk(reply: &Reply) -> &[u8] {
    match reply {
        Reply::Bulk(bytes) => bytes,
        _ => &[],
    }
}
