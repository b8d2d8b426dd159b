//! Asks for what keys hold, and for what a change would do to it.

use rivermark_inspect::keys::{KeyListing, KeysRequest, ValuePage, ValueRequest};
use rivermark_inspect::peek::{DryRun, DryRunRequest};
use rivermark_inspect::policy::{TrialRequest, TrialWarning};
use rivermark_inspect::{Entries, EntriesRequest, Failure};
use rivermark_types::{DatabaseIndex, Slot};

use super::{ClusterQuery, ShardResponse};
use crate::inspect::messages::ShardRequest;

impl ClusterQuery {
    pub async fn entries(&self, request: EntriesRequest) -> Result<Entries, Failure> {
        let topic = if request.state.is_some() || request.delayed {
            ShardRequest::SelectedEntries
        } else {
            ShardRequest::Entries
        };
        let ShardResponse { result, gap, .. } =
            self.ask_owner(Slot::of(&request.stream.0), topic(request)).await?;
        Ok(Entries { gaps: Vec::from_iter(gap), ..result? })
    }

    pub async fn keys(&self, request: KeysRequest) -> Result<KeyListing, Failure> {
        if !(0..=u8::MAX).map_while(DatabaseIndex::new).any(|db| self.account.may("scan", db, b"")) {
            return Err(Failure::may_not_run("scan"));
        }
        let topic = ShardRequest::Keys(request.clone());
        let answers =
            self.ask_shards(|topology| topology.slot_owners().map(|shard| shard.id).collect(), topic).await;
        let gaps = answers.iter().filter_map(|answer| answer.gap.clone()).collect();
        Ok(request.merge(answers.into_iter().flat_map(|answer| answer.result).collect(), gaps))
    }

    pub async fn value(&self, request: ValueRequest) -> Result<ValuePage, Failure> {
        let ShardResponse { result, gap, .. } =
            self.ask_owner(Slot::of(&request.key.0), ShardRequest::Value(request)).await?;
        Ok(ValuePage { gaps: Vec::from_iter(gap), ..result? })
    }

    pub async fn dry_run(&self, request: DryRunRequest) -> Result<DryRun, Failure> {
        self.ask_owner(Slot::of(&request.target.stream.0), ShardRequest::DryRun(request)).await?.result
    }

    pub async fn trial(&self, request: TrialRequest) -> Result<Vec<TrialWarning>, Failure> {
        self.ask_owner(Slot::of(&request.target.stream.0), ShardRequest::Trial(request)).await?.result
    }
}
