//! Hints about credentials that protect less than they seem to. Each node goes by the password in its own configuration until the
//! cluster stores the user `default`, and from then on none has an effect.

use std::collections::{BTreeMap, BTreeSet};

use rivermark_acl::password;
use rivermark_cluster::users::{Login, Passwords};
use rivermark_cluster::{DEFAULT_USER, Topology};
use rivermark_inspect::status::{Finding, Kind};
use rivermark_types::NodeId;
use rivermark_wire::peer::{ConfiguredPassword, NodeStatus};

const LOG_TARGET: &str = "rivermark_server::health::checks::passwords";

/// Whether the cluster stores nothing that keeps a client without a password out.
pub(crate) fn is_default_open(topology: &Topology) -> bool {
    topology.users().is_default_open().unwrap_or(true)
}

/// What a node tells the others about its passwords. `None` if it has none, and until it knows its cluster.
pub(crate) fn describe_password(passwords: &[String], topology: &Topology) -> Option<ConfiguredPassword> {
    if passwords.is_empty() {
        return None;
    }
    let mut sorted = passwords.to_vec();
    sorted.sort();
    let salted = [&topology.cluster_id()?.to_be_bytes(), sorted.join("\n").as_bytes()].concat();
    let fingerprint = u32::from_be_bytes(*password::hash(&salted).0.first_chunk()?);
    let stored = topology.users().get(DEFAULT_USER).map(|record| &record.user);
    let is_overridden = stored.is_some_and(|user| {
        let is_accepted = |clear: &String| password::is_accepted(&user.passwords, clear.as_bytes());
        // One that was removed from the files would seem to be gone.
        let has_more = matches!(&user.passwords, Passwords::AnyOf(stored) if stored.len() > passwords.len());
        user.login == Login::Enabled && (has_more || !passwords.iter().all(is_accepted))
    });
    Some(ConfiguredPassword {
        fingerprint,
        is_overridden,
        has_second: passwords.len() > 1,
        ..ConfiguredPassword::default()
    })
}

/// The hint about the nodes and routers that anybody can control.
pub(crate) fn open_ports<'a>(responses: impl Iterator<Item = &'a NodeStatus>) -> Option<Finding> {
    let mut open = BTreeSet::new();
    for node in responses {
        open.extend(node.open_to_all.then_some(node.id));
        open.extend(node.routers.iter().filter(|router| router.open_to_all).map(|router| router.node));
    }
    let what = format!(
        "the RPC port of {} is unauthenticated: anyone who can reach it can act as a node",
        name_nodes(open)?
    );
    let advice = "generate a secret with `rivermark secret`, and add the same `cluster-secret = \"…\"` to the \
        configuration of every node, without `cluster-secret-optional`; docs/operating/security.md has the steps for a running cluster";
    Some(Finding::new(Kind::OpenPort, what, advice))
}

fn name_nodes(nodes: impl IntoIterator<Item = u64>) -> Option<String> {
    match &nodes.into_iter().map(|node| node.to_string()).collect::<Vec<_>>()[..] {
        [] => None,
        [node] => Some(format!("node {node}")),
        nodes => Some(format!("nodes {}", nodes.join(", "))),
    }
}

/// What a node or router has last reported. Earlier releases report less.
#[derive(Clone, Copy)]
struct Report {
    has_password: Option<bool>,
    password: Option<ConfiguredPassword>,
}

#[derive(Default)]
pub(crate) struct ConfiguredPasswords {
    reports: BTreeMap<u64, Report>,
    logged: Option<Finding>,
}

impl ConfiguredPasswords {
    /// Returns the hints about passwords. If one protects less than it seems to, that is logged when it is new.
    pub(crate) fn update(
        &mut self,
        topology: &Topology,
        responses: &BTreeMap<NodeId, Option<NodeStatus>>,
    ) -> Vec<Finding> {
        self.reports.retain(|node, _| topology.node(NodeId::new(*node)).is_some());
        for router in responses.values().flatten().flat_map(|response| &response.routers) {
            self.reports
                .insert(router.node, Report { has_password: router.has_password, password: router.password });
        }
        for node in responses.values().flatten() {
            self.reports.insert(node.id, Report { has_password: node.has_password, password: node.password });
        }
        let hint = if topology.users().get(DEFAULT_USER).is_none() {
            self.difference()
        } else {
            self.overridden(is_default_open(topology))
        };
        if let Some(Finding { what, advice, .. }) = &hint
            && hint != self.logged
        {
            tracing::warn!(target: LOG_TARGET, advice, "{what}");
        }
        self.logged.clone_from(&hint);
        // With another hint, not every node accepts the second password yet.
        let hints = [hint.or_else(|| self.second_password()), self.unusable_file(), self.suspicious_file()];
        hints.into_iter().flatten().collect()
    }

    fn second_password(&self) -> Option<Finding> {
        let nodes = self.nodes_where(|report| report.password.is_some_and(|it| it.has_second))?;
        let advice = "once all clients use the new password, write it to `requirepass-file`, and then remove the second file";
        Some(Finding::new(Kind::SecondPassword, format!("a second password is in force on {nodes}"), advice))
    }

    fn unusable_file(&self) -> Option<Finding> {
        let nodes = self.nodes_where(|report| report.password.is_some_and(|it| it.has_unusable_file))?;
        let what =
            format!("a password file is blank or unreadable on {nodes}, so a restart there would fail");
        let advice = "correct the file that the log names. The previous passwords stay in force until then";
        Some(Finding::new(Kind::PasswordFileUnusable, what, advice))
    }

    fn suspicious_file(&self) -> Option<Finding> {
        let nodes = self.nodes_where(|report| report.password.is_some_and(|it| it.is_suspicious))?;
        let what =
            format!("a password file on {nodes} looks like a mistake, so clients may be unable to log in");
        let advice =
            "the first line is the password, with all its spaces. Correct the file that the log names";
        Some(Finding::new(Kind::PasswordFileSuspicious, what, advice))
    }

    fn difference(&self) -> Option<Finding> {
        let with = self.nodes_where(|report| report.has_password == Some(true))?;
        let what = match self.nodes_where(|report| report.has_password == Some(false)) {
            Some(without) => {
                format!("all data can be read without a password on {without}, unlike on {with}")
            }
            None => {
                let first = self.reports.values().find_map(|report| report.password)?.fingerprint;
                let is_same = |report: &Report| report.password.map(|it| it.fingerprint == first);
                let others = self.nodes_where(|report| is_same(report) == Some(false))?;
                let same = self.nodes_where(|report| is_same(report) == Some(true))?;
                format!(
                    "the password on {others} is not that on {same}, so a client can log in only at some nodes"
                )
            }
        };
        Some(Finding::new(
            Kind::PasswordsDiffer,
            what,
            "give every node the same `requirepass-file` and `requirepass-second-file`. A node reloads them when they change",
        ))
    }

    fn overridden(&self, is_default_open: bool) -> Option<Finding> {
        let (nodes, reason) = if is_default_open {
            (self.nodes_where(|report| report.has_password == Some(true))?, "needs none")
        } else {
            (
                self.nodes_where(|report| report.password.is_some_and(|it| it.is_overridden))?,
                "has another one",
            )
        };
        let what = format!(
            "the password that is configured on {nodes} has no effect: the stored user `default` {reason}"
        );
        let advice = "to use it, run `CONFIG SET requirepass PASSWORD`. Otherwise correct or remove `requirepass` and \
            `requirepass-file`, and restart";
        Some(Finding::new(Kind::PasswordOverridden, what, advice))
    }

    /// Why a node without a password must not store the user `default`, which would replace the other nodes' password. `is_open`
    /// says that the new definition has none.
    pub(crate) fn conflict(&self, topology: &Topology, is_open: bool) -> Option<String> {
        if let Some(with) = self.nodes_where(|report| report.has_password == Some(true)) {
            return Some(format!(
                "it would remove the password of {with}, which this node lacks: send it there"
            ));
        }
        let unknown =
            topology.nodes().keys().find(|node| is_open && !self.reports.contains_key(&node.get()))?;
        Some(format!(
            "it would remove any password of node {unknown}, which does not respond: start or remove that node"
        ))
    }

    fn nodes_where(&self, applies: impl Fn(&Report) -> bool) -> Option<String> {
        name_nodes(self.reports.iter().filter(|(_, report)| applies(report)).map(|(node, _)| *node))
    }
}
