//! Reads keys and values from a replica, and tries changes on a copy of a stream.

use rivermark_commands::{Command, NoBlobs};
use rivermark_inspect::keys::{KeysRequest, ShardKeys, ValuePage, ValueRequest};
use rivermark_inspect::peek::{DryRun, DryRunRequest, Peek};
use rivermark_inspect::policy::{PolicyTarget, Removal, RemovalRequest, TrialRequest, TrialWarning};
use rivermark_inspect::{Failure, Text};
use rivermark_protocol::commands::resolve;
use rivermark_protocol::{Parsed, ReplyError, Request};
use rivermark_types::DatabaseIndex;

use super::{OnDamage, ReplicaReader};

impl ReplicaReader<'_> {
    pub(super) fn keys(&self, request: &KeysRequest) -> ShardKeys {
        let now = self.replica.now();
        self.replica.with_machine(|machine| {
            let peek = Peek { machine, blobs: &NoBlobs, table: self.table, now, may: self.may };
            peek.keys(request, &|db| self.account.may("scan", db, b""))
        })
    }

    pub(super) async fn value(&self, request: ValueRequest) -> Result<ValuePage, Failure> {
        self.peek(request.key.clone(), request.db, OnDamage::Fail, move |peek| peek.value(&request)).await
    }

    pub(super) async fn removal(&self, request: RemovalRequest) -> Result<Removal, Failure> {
        self.with_copy(request.target.clone(), move |peek| peek.removal(&request)).await
    }

    pub(super) async fn trial(&self, request: TrialRequest) -> Result<Vec<TrialWarning>, Failure> {
        let _slot = self.searches.acquire().await?;
        self.with_copy(request.target.clone(), move |peek| peek.trial(&request)).await
    }

    pub(super) async fn dry_run(&self, request: DryRunRequest) -> Result<DryRun, Failure> {
        let _slot = self.searches.acquire().await?;
        let target = request.target.clone();
        let db = DatabaseIndex::new(target.db).unwrap_or_default();
        let run =
            self.with_copy(target, move |peek| peek.dry_run(&request, &|words| parse(words, db))).await?;
        run.map_err(|rejection| Failure::Invalid(ReplyError::from(&rejection).to_string()))
    }

    async fn with_copy<T: Send + 'static>(
        &self,
        PolicyTarget { stream, db, .. }: PolicyTarget,
        read: impl Fn(Peek<'_>) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        self.read_copy(&stream, db, self.attempt(&stream, db, read), None).await
    }
}

fn parse(words: &[Text], db: DatabaseIndex) -> Result<Command, Failure> {
    let request = Request::from_arguments(words);
    match resolve(&request).and_then(|spec| spec.parse(&request, db)) {
        Ok(Parsed::Command(command)) => Ok(command),
        Ok(_) => Err(Failure::Invalid("only commands that change a stream have a dry run".to_owned())),
        Err(error) => Err(Failure::Invalid(error.to_string())),
    }
}
