//! Random commands with few distinct ids, so that they affect each other: nodes 0 to 8 and shards 0 to 6.

use bytes::Bytes;
use proptest::prelude::*;
use rivermark_cluster::command::{Bootstrap, SetUser, UpdateNode};
use rivermark_cluster::users::{
    CommandRule, CommandRules, Databases, KeyAccess, KeyPattern, Login, PasswordHash, Passwords, Patterns,
    PayloadChecks, RuleAction, Selector, User,
};
use rivermark_cluster::{Command, Departure, GoalChange, Machine, Node, NodeState, Setting, Step};
use rivermark_types::{NodeId, ShardId, UnixMillis};

pub(crate) fn node(id: u64) -> Node {
    Node {
        id: NodeId::new(id),
        rpc_address: format!("node-{id}:16379"),
        resp_address: format!("node-{id}:6379"),
        resp_tls_address: String::new(),
        http_address: format!("node-{id}:8379"),
        state: NodeState::Active,
    }
}

pub(crate) fn bootstrap(nodes: u64, shards: u32, replication: u32) -> Command {
    Command::Bootstrap(Bootstrap {
        cluster_id: 0x5eed,
        nodes: (1..=nodes).map(node).collect(),
        shards,
        replication,
    })
}

/// Claims that the first `nodes` nodes support the version.
pub(crate) fn raise_version(version: u32, nodes: u64) -> Command {
    Command::RaiseVersion { version, supported_by: (1..=nodes).map(NodeId::new).collect() }
}

/// A bootstrapped machine.
pub(crate) fn machine(nodes: u64, shards: u32, replication: u32) -> Machine {
    let mut machine = Machine::new();
    machine.apply(&bootstrap(nodes, shards, replication)).into_result().expect("a good bootstrap");
    machine
}

fn node_id() -> impl Strategy<Value = NodeId> {
    (0u64..=8).prop_map(NodeId::new)
}

fn shard_id() -> impl Strategy<Value = ShardId> {
    (0u32..=6).prop_map(ShardId::new)
}

fn address() -> impl Strategy<Value = String> {
    prop_oneof![
        8 => (1u8..=4, 1u16..=3).prop_map(|(host, port)| format!("10.0.0.{host}:{port}")),
        1 => Just("[::1]:6379".to_owned()),
        1 => Just(String::new()),
        1 => Just("no address".to_owned()),
    ]
}

fn state() -> impl Strategy<Value = NodeState> {
    prop_oneof![3 => Just(NodeState::Active), 1 => Just(NodeState::Draining)]
}

fn any_node() -> impl Strategy<Value = Node> {
    let fields = (node_id(), address(), address(), address(), address(), state());
    let odd = fields.prop_map(|(id, rpc_address, resp_address, resp_tls_address, http_address, state)| {
        Node { id, rpc_address, resp_address, resp_tls_address, http_address, state }
    });
    prop_oneof![3 => (1u64..=8).prop_map(node), 1 => odd]
}

fn any_bootstrap() -> impl Strategy<Value = Command> {
    let fields = (0u128..3, prop::collection::vec(any_node(), 0..6), 0u32..7, 0u32..5);
    (fields, prop::option::of(0u32..4)).prop_map(|((cluster_id, nodes, shards, replication), version)| {
        let bootstrap = Bootstrap { cluster_id, nodes, shards, replication };
        match version {
            Some(version) => Command::BootstrapAt { bootstrap, version },
            None => Command::Bootstrap(bootstrap),
        }
    })
}

fn word() -> impl Strategy<Value = Bytes> {
    prop_oneof![
        8 => prop::sample::select(&["a", "b*", "@stream", "xadd", ""][..]).prop_map(Bytes::from),
        1 => prop::collection::vec(any::<u8>(), 0..5).prop_map(Bytes::from),
    ]
}

fn patterns<T: std::fmt::Debug + Clone>(
    item: impl Strategy<Value = T>,
) -> impl Strategy<Value = Patterns<T>> {
    let some = prop::collection::vec(item, 0..3).prop_map(Patterns::Some);
    prop_oneof![1 => Just(Patterns::All), 3 => some]
}

fn selector() -> impl Strategy<Value = Selector> {
    let action = || prop::sample::select(&[RuleAction::Allow, RuleAction::Deny][..]);
    let access = prop::sample::select(&[KeyAccess::Read, KeyAccess::Write, KeyAccess::ReadWrite][..]);
    let rule = (action(), word()).prop_map(|(action, subject)| CommandRule { action, subject });
    let key = (access, word()).prop_map(|(access, pattern)| KeyPattern { access, pattern });
    let commands = (action(), prop::collection::vec(rule, 0..3));
    let databases = prop::option::of(prop::collection::btree_set(0..20u32, 0..3));
    (commands, patterns(key), patterns(word()), databases).prop_map(
        |((initial, rules), keys, channels, databases)| Selector {
            databases: databases.map_or(Databases::All, Databases::Only),
            commands: CommandRules { initial, rules },
            keys,
            channels,
        },
    )
}

pub(crate) fn user() -> impl Strategy<Value = User> {
    let hashes = prop::collection::vec(any::<[u8; 32]>().prop_map(PasswordHash), 0..3);
    let passwords = prop_oneof![1 => Just(Passwords::NoPass), 2 => hashes.prop_map(Passwords::AnyOf)];
    let login = prop::sample::select(&[Login::Enabled, Login::Disabled][..]);
    let checks = prop::sample::select(&[PayloadChecks::Full, PayloadChecks::Skipped][..]);
    (login, passwords, checks, selector(), prop::collection::vec(selector(), 0..2)).prop_map(
        |(login, passwords, payload_checks, root, selectors)| User {
            login,
            passwords,
            payload_checks,
            root,
            selectors,
        },
    )
}

fn user_name() -> impl Strategy<Value = Bytes> {
    prop::sample::select(&["default", "bob", "eve"][..]).prop_map(Bytes::from)
}

pub(crate) fn command() -> impl Strategy<Value = Command> {
    let update = (node_id(), address(), address(), address(), address()).prop_map(
        |(node, rpc_address, resp_address, resp_tls_address, http_address)| {
            Command::UpdateNode(UpdateNode {
                node,
                rpc_address,
                resp_address,
                resp_tls_address,
                http_address,
            })
        },
    );
    let setting = prop::sample::select(&Setting::ALL[..]);
    let value = prop_oneof![0u64..3, 90u64..110, any::<u64>()];
    prop_oneof![
        1 => any_bootstrap(),
        3 => any_node().prop_map(Command::AddNode),
        2 => update,
        2 => (node_id(), state()).prop_map(|(node, state)| Command::SetNodeState { node, state }),
        2 => node_id().prop_map(Command::RemoveNode),
        4 => (shard_id(), prop::collection::vec(node_id(), 0..5))
            .prop_map(|(shard, replicas)| Command::SetReplicas { shard, replicas }),
        1 => prop::collection::btree_set(shard_id(), 0..3).prop_map(Command::MarkBootstrapped),
        2 => prop::collection::btree_map(setting, value, 0..3).prop_map(Command::SetSettings),
        4 => (user_name(), 0u64..8, user())
            .prop_map(|(name, replaces, user)| Command::SetUser(SetUser { name, replaces, user })),
        1 => prop::collection::btree_set(user_name(), 0..3).prop_map(Command::RemoveUsers),
        1 => (0u32..9, 0u64..=8).prop_map(|(version, nodes)| raise_version(version, nodes)),
        1 => (0u64..4).prop_map(|ms| Command::RecordBackup(UnixMillis::new(ms))),
        1 => (0u64..3).prop_map(Command::BeginRestore),
        1 => (0u64..3).prop_map(Command::EndRestore),
        6 => goal_command(),
    ]
}

pub(crate) fn goal_change() -> impl Strategy<Value = GoalChange> {
    let departure = prop_oneof![
        Just(Departure::Drain),
        Just(Departure::Remove),
        node_id().prop_map(Departure::ReplaceWith)
    ];
    prop_oneof![
        3 => (0u64..9).prop_map(GoalChange::Scale),
        1 => Just(GoalChange::Rebalance),
        3 => (node_id(), departure).prop_map(|(node, departure)| GoalChange::Depart(node, departure)),
        1 => Just(GoalChange::Cancel),
    ]
}

fn goal_command() -> impl Strategy<Value = Command> {
    let zone = || prop_oneof![5 => "[ab]?", 1 => Just("z".repeat(256))];
    let step = prop_oneof![
        (shard_id(), prop::collection::vec(node_id(), 1..4))
            .prop_map(|(shard, replicas)| Step::Move { shard, replicas }),
        node_id().prop_map(Step::Remove),
        node_id().prop_map(Step::FinishDrain),
        Just(Step::FinishRebalance),
    ];
    prop_oneof![
        3 => goal_change().prop_map(Command::SetGoal),
        2 => (0u64..6, prop::collection::vec(step, 0..3)).prop_map(|(epoch, steps)| Command::TakeSteps { epoch, steps }),
        1 => (any_node(), zone()).prop_map(|(node, zone)| Command::Join { node, zone }),
        1 => (node_id(), zone()).prop_map(|(node, zone)| Command::SetZone { node, zone }),
    ]
}

/// Generates arbitrary commands, usually after a valid bootstrap.
pub(crate) fn commands() -> impl Strategy<Value = Vec<Command>> {
    let first = prop_oneof![
        4 => (3u64..6, 1u32..6, 1u32..4).prop_map(|(nodes, shards, replicas)| bootstrap(nodes, shards, replicas)),
        1 => command(),
    ];
    (first, prop::collection::vec(command(), 0..40)).prop_map(|(first, mut rest)| {
        rest.insert(0, first);
        rest
    })
}
