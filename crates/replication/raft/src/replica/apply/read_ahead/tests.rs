use std::fmt::Debug;
use std::ops::RangeBounds;

use openraft::{EntryPayload, OptionalSend};
use rivermark_raft_log::EntryCodec;

use super::*;
use crate::codec::Codec;
use crate::type_config::{LeaderId, LogId, Payload, Vote};

fn entry(term: u64, index: u64) -> Entry {
    let log_id = LogId { leader_id: LeaderId { term, node_id: 1.into() }, index };
    Entry { log_id, payload: EntryPayload::Normal(Payload(index.to_string().into())) }
}

/// Has the entries 1 to 9 of term 1, and returns at most three for each read.
#[derive(Default)]
struct Log {
    reads: Vec<(u64, u64)>,
}

impl RaftLogReader<TypeConfig> for Log {
    async fn try_get_log_entries<R>(&mut self, _: R) -> io::Result<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        panic!("the size of this read has no limit");
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.reads.push((start, end));
        Ok((start..end.min(10)).take(3).map(|index| entry(1, index)).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(None)
    }
}

#[tokio::test]
async fn one_read_serves_the_following_entries() {
    let (mut read_ahead, mut log) = (ReadAhead::default(), Log::default());
    for index in 1..=7 {
        // Like a membership, this entry comes with its payload.
        let passed = if index == 2 { entry(1, index) } else { Codec::placeholder(entry(1, index)) };
        let complete = read_ahead.complete(passed, 7 - index as usize, &mut log).await;
        assert_eq!(complete.expect("it is in the log"), entry(1, index));
    }
    assert_eq!(log.reads, [(1, 8), (4, 8), (7, 8)]);
}

#[tokio::test]
async fn an_entry_that_is_missing_or_of_another_term_is_an_error() {
    for wanted in [entry(1, 10), entry(2, 5)] {
        let result = ReadAhead::default().complete(Codec::placeholder(wanted), 0, &mut Log::default()).await;
        assert!(result.is_err_and(|error| error.to_string().contains("no longer in the log")));
    }
}
