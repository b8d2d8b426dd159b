//! Describes an operator's changes of the metadata for the audit log.

use rivermark_audit::AuditEvent;
use rivermark_cluster::archive::ArchiveChange;
use rivermark_cluster::{Command, NodeState, Outcome};

use crate::error::ProposeError;
use crate::node::rpc::guest::Caller;

/// `None` for a command that only nodes propose, or that changes nothing.
pub(super) fn begin(caller: &Caller, command: &Command) -> Option<AuditEvent> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (action, subject) = match command {
        Command::AddNode(node) => ("cluster add-node", format!("node {} at {}", node.id, node.rpc_address)),
        Command::SetNodeState { node, state: NodeState::Active } => {
            ("cluster undrain", format!("node {node}"))
        }
        Command::SetNodeState { node, state: NodeState::Draining } => {
            ("cluster drain", format!("node {node}"))
        }
        Command::RemoveNode(node) => ("cluster remove-node", format!("node {node}")),
        Command::SetReplicas { shard, replicas } => {
            let nodes: Vec<String> = replicas.iter().map(ToString::to_string).collect();
            ("cluster set-replicas", format!("shard {shard} on nodes {}", nodes.join(", ")))
        }
        Command::SetGoal(change) => ("cluster goal", change.to_string()),
        Command::RequestGoal(request) => ("cluster goal", request.to_string()),
        Command::RaiseVersion { version, .. } => ("cluster finish-upgrade", format!("version {version}")),
        Command::RemoveShard(shard) => ("cluster recover", format!("shard {shard}")),
        Command::RecordBackup(_) => ("backup end", String::new()),
        Command::Archive(ArchiveChange::Forget) => ("archive forget", String::new()),
        Command::Archive(ArchiveChange::AcknowledgeLoss) => ("archive acknowledge", String::new()),
        Command::BeginRestore(id) => ("restore begin", format!("{id:016x}")),
        Command::EndRestore(id) => ("restore end", format!("{id:016x}")),
        Command::SetSettings(values) if values.is_empty() => return None,
        Command::SetSettings(values) => {
            ("config|set", Vec::from_iter(values.keys().map(|it| it.spec().name)).join(" "))
        }
        Command::SetUser(set) => ("acl|setuser", text(&set.name)),
        Command::RemoveUsers(names) => {
            ("acl|deluser", Vec::from_iter(names.iter().map(|name| text(name))).join(" "))
        }
        Command::SetDefaultPolicy(policy) => ("xdefault|set", text(&policy.pattern)),
        Command::RemoveDefaultPolicy(pattern) => ("xdefault|del", text(pattern)),
        Command::SetLimits(limits) => ("xlimit|set", limits.owner.to_string()),
        Command::SetLogin(login) => ("logins set", format!("{} as {}", login.name, login.role)),
        Command::RemoveLogin(name) => ("logins delete", name.clone()),
        Command::AddLibraries(change) => {
            ("function|restore", Vec::from_iter(change.libraries.iter().map(|it| &it.name[..])).join(" "))
        }
        Command::RemoveLibrary(name) => ("function|delete", name.clone()),
        Command::FlushScripts => ("script|flush", String::new()),
        // The shards that these are about log their own calls.
        Command::Recover(_) | Command::ResetTime(_) => return None,
        Command::Bootstrap(_)
        | Command::BootstrapAt { .. }
        | Command::UpdateNode(_)
        | Command::CacheScript(_)
        | Command::FindScript(_)
        | Command::Standby(_)
        | Command::NoteStandby(_)
        | Command::Archive(
            ArchiveChange::Report { .. } | ArchiveChange::FailStart { .. } | ArchiveChange::Expect { .. },
        )
        | Command::MarkBootstrapped(_)
        | Command::TakeSteps { .. }
        | Command::Join { .. }
        | Command::SetZone { .. }
        | Command::CommitMigration(_)
        | Command::AbortMigration(_)
        | Command::SwitchSlots(_)
        | Command::FoundShard { .. }
        | Command::RecordConfiguredGoal(_)
        | Command::RecordColocation(_) => return None,
    };
    Some(caller.audit(action, &subject))
}

pub(super) fn finish(event: AuditEvent, result: &Result<Outcome, ProposeError>) {
    match result {
        Ok(
            Outcome::Changed { .. }
            | Outcome::Unchanged { .. }
            | Outcome::Found { .. }
            | Outcome::Progress { .. },
        ) => event.finish(None),
        Ok(Outcome::Rejected(rejection)) => event.finish(Some(&rejection.to_string())),
        Err(error) => event.finish(Some(&error.to_string())),
    }
}
