//! Counts the messages between the processes of a server. A message is a TCP segment with data, as the kernel counts them, so the
//! method is the same for every server.

use std::collections::BTreeMap;
use std::process::Command;

use anyhow::{Context, Result};

/// The segments that have been sent on each connection between these processes, by its two addresses.
pub type Traffic = BTreeMap<(String, String), u64>;

pub fn traffic(pids: &[u32]) -> Result<Traffic> {
    let sockets =
        Command::new("ss").args(["-tinpOH", "state", "established"]).output().context("running ss")?;
    Ok(parse(&String::from_utf8_lossy(&sockets.stdout), pids))
}

fn parse(sockets: &str, pids: &[u32]) -> Traffic {
    let is_ours = |line: &&str| pids.iter().any(|pid| line.contains(&format!(",pid={pid},")));
    let socket = |line: &str| {
        let mut words = line.split_whitespace().skip(2);
        let addresses = (words.next()?.to_owned(), words.next()?.to_owned());
        let sent = words.find_map(|word| word.strip_prefix("data_segs_out:")?.parse().ok());
        Some((addresses, sent.unwrap_or(0)))
    };
    let all: Traffic = sockets.lines().filter(is_ours).filter_map(socket).collect();
    let has_both_ends = |(local, peer): &(String, String)| all.contains_key(&(peer.clone(), local.clone()));
    all.clone().into_iter().filter(|(addresses, _)| has_both_ends(addresses)).collect()
}

pub fn messages_between(before: &Traffic, after: &Traffic) -> u64 {
    after.iter().map(|(socket, sent)| sent.saturating_sub(before.get(socket).copied().unwrap_or(0))).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_connections_between_the_servers_processes_count() {
        let sockets = |sent: u64| {
            let line = |local, peer, pid, sent| {
                format!(
                    "0 0 h:{local} h:{peer} users:((\"a b\",pid={pid},fd=6)) segs_out:999 data_segs_out:{sent}\n"
                )
            };
            let between = line(1, 2, 10, sent) + &line(2, 1, 11, 2 * sent);
            let of_client = line(4, 3, 110, 50);
            parse(&(between + &of_client + &line(3, 4, 10, 100 * sent)), &[10, 11])
        };
        assert_eq!(messages_between(&sockets(1), &sockets(5)), 12);
        assert_eq!(messages_between(&Traffic::new(), &sockets(5)), 15);
    }
}
