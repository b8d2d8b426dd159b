//! `rivermark cluster recover`: says what a recovery may lose, and carries it out.

use anyhow::{anyhow, bail};
use rivermark_cluster::{Command, Shard, versions};
use rivermark_output::{human, say};
use rivermark_raft::{Need, RecoveryPlan, RecoveryRefusal, complete_upgrade};
use rivermark_server::health::status::ClusterStatus;
use rivermark_types::ShardId;

use super::Operation;
use super::rpc::status;

fn has_leader(status: &ClusterStatus, shard: ShardId) -> bool {
    status.shards.iter().any(|known| known.id == shard.get() && known.leader.is_some())
}

impl Operation {
    pub(super) async fn recover(&self, shard: ShardId, accepts_data_loss: bool) -> anyhow::Result<()> {
        let mut topology = self.operator.topology().await?;
        let is_spent =
            topology.shard(shard).is_some_and(Shard::is_retired) && topology.migration_of(shard).is_none();
        let plan = match self.operator.plan_recovery(&topology, shard).await {
            Err(RecoveryRefusal::NoSurvivor(_)) if is_spent => {
                return self.remove(shard, accepts_data_loss).await;
            }
            planned => planned?,
        };
        describe(&plan).iter().for_each(|line| say!("{line}"));
        if shard != ShardId::METADATA && !has_leader(&status(&self.client).await?, ShardId::METADATA) {
            bail!(
                "nothing was changed: shard 0 has no leader either. Run `rivermark cluster recover 0` first"
            );
        }
        confirm(shard, accepts_data_loss)?;
        if topology.version() < versions::ACCOUNTS {
            let (refusal, rescue) = (
                "nothing was changed: a recovery needs a complete upgrade",
                "rescue the data directories with `rivermark backup --folder`",
            );
            if shard == ShardId::METADATA {
                bail!("{refusal}, and that needs shard 0. Start a node that has its data, or {rescue}");
            }
            complete_upgrade(&self.operator, Need::Required(versions::ACCOUNTS)).await.map_err(|reason| {
                anyhow!("{refusal}, and {reason}. Start new nodes under the lost ids, or {rescue}")
            })?;
            topology = self.operator.current_topology().await?;
        }
        let recovery = &plan.recover.recovery;
        self.operator.recover(&plan).await?;
        let serves = |status: &ClusterStatus| status.epoch > topology.epoch() && has_leader(status, shard);
        self.wait_until("the shard has no leader yet", serves).await?;
        say!(
            "shard {shard} serves again, from node {}. It gets its other replicas back by itself: see `rivermark cluster status`",
            recovery.survivor.node()
        );
        Ok(())
    }

    async fn remove(&self, shard: ShardId, accepts_data_loss: bool) -> anyhow::Result<()> {
        say!(
            "shard {shard} is retired and has no streams, so it can be removed. Dead letters that it had yet to send are lost"
        );
        confirm(shard, accepts_data_loss)?;
        self.operator.change(&Command::RemoveShard(shard)).await?;
        say!("shard {shard} is removed");
        Ok(())
    }
}

fn confirm(shard: ShardId, accepts_data_loss: bool) -> anyhow::Result<()> {
    if !accepts_data_loss {
        bail!("nothing was changed. To go on, run `rivermark cluster recover {shard} --accept-data-loss`");
    }
    Ok(())
}

fn describe(plan: &RecoveryPlan) -> Vec<String> {
    let (recovery, behind) = (&plan.recover.recovery, plan.entries_behind);
    let (shard, node, index) = (recovery.shard, recovery.survivor.node(), recovery.last_entry.1);
    let mut lines = vec![format!(
        "the best replica of shard {shard} is on node {node}, and its log ends at entry {index}"
    )];
    let silent = |node| {
        format!(
            "node {node} does not respond. If it still has its data, start it instead: then nothing is lost"
        )
    };
    lines.extend(plan.silent.iter().map(silent));
    lines.push(format!(
"the lost nodes must stay stopped while they cannot reach node {node}: among themselves they would serve the old shard, and lose \
         the writes that they take"
));
    if shard == ShardId::METADATA {
        lines.push("shard 0 goes on from the latest users, settings and placement that any node knows. Later changes may be lost".to_owned());
        return lines;
    }
    lines.push(match recovery.entries_lost {
        0 if behind == 0 => "no replica is known to have had more. That knowledge is a second old, or as old as this replica's last \
            contact with its leader".to_owned(),
        0 => format!("another replica is known to have had {} more log entries, which may have been acknowledged", human::count(behind)),
        lost => format!("at least {} log entries with acknowledged writes are lost", human::count(lost)),
    });
    lines.push(match recovery.last_write_at {
        Some(at) => format!("it has every write until {} UTC: later ones may be lost", human::utc(at.get())),
        None => "it has every write until its last snapshot: later ones may be lost".to_owned(),
    });
    lines.push("locks can be granted a second time, and counters and fencing tokens can repeat: stop the programs that rely on them".to_owned());
    lines.push("`*` reuses no id, but lost explicit ids can recur. Jobs whose acknowledgement is lost are delivered again".to_owned());
    lines.push(
        "other shards keep their part of a lost transaction or move. So what has come from them since then is lost whole: dead \
         letters, and streams that were renamed or migrated, with their older entries"
            .to_owned(),
    );
    lines
}
