//! The cluster's users at one topology epoch, compiled for this node.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use rivermark_acl::{Permissions, password};
use rivermark_cluster::users::{DEFAULT_USER, Login, Passwords, User, UserRecord, Users};
use rivermark_protocol::commands::table;
use rivermark_types::DatabaseIndex;

use super::meter::Meter;

/// A user that clients can log in as.
#[derive(Debug)]
pub struct Principal {
    name: Bytes,
    /// The epoch at which the user was created. A user that is later created with the same name is a different user.
    /// Zero for `default`, which is always the same user.
    created: u64,
    /// The epoch of the latest change; zero if there was none.
    revision: u64,
    login: Login,
    passwords: Passwords,
    permissions: Permissions,
    encoded_permissions: Bytes,
    /// It stays when the user's definition changes.
    meter: Arc<Meter>,
}

impl Principal {
    fn from_record(name: &Bytes, record: &UserRecord) -> Self {
        let created = if name == DEFAULT_USER { 0 } else { record.created };
        Self { created, revision: record.revision, ..Self::new(name.clone(), &record.user) }
    }

    fn new(name: Bytes, user: &User) -> Self {
        Self {
            name,
            created: 0,
            revision: 0,
            login: user.login,
            passwords: user.passwords.clone(),
            permissions: Permissions::of(user),
            encoded_permissions: user.encode_permissions(),
            meter: Arc::default(),
        }
    }

    fn continuing(self, former: Option<&Principals>) -> Arc<Self> {
        let meter = former.and_then(|former| former.current(&self)).map(|same| Arc::clone(&same.meter));
        Arc::new(Self { meter: meter.unwrap_or_default(), ..self })
    }

    pub fn meter(&self) -> &Arc<Meter> {
        &self.meter
    }

    pub fn name(&self) -> &Bytes {
        &self.name
    }

    pub fn permissions(&self) -> &Permissions {
        &self.permissions
    }

    /// For the leader that runs a script. `None` if there is nothing to check.
    pub fn encoded_permissions(&self) -> Option<&Bytes> {
        if self.permissions.allows_everything() { None } else { Some(&self.encoded_permissions) }
    }

    /// Whether the user may run a command, named as in ACL SETUSER, on a key. Commands without keys ignore both.
    pub fn may(&self, command: &str, database: DatabaseIndex, key: &[u8]) -> bool {
        table::find_full(command.as_bytes())
            .is_some_and(|spec| self.permissions.keys_for(spec).contains(database, key))
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Changes with the user's definition, and with `requirepass`, which has no revision.
    pub fn fingerprint(&self) -> Vec<u8> {
        let mut bytes = self.revision.to_be_bytes().to_vec();
        if let Passwords::AnyOf(hashes) = &self.passwords {
            for hash in hashes {
                bytes.extend(hash.0);
            }
        }
        bytes
    }

    pub fn is_enabled(&self) -> bool {
        self.login == Login::Enabled
    }

    /// Whether any password is accepted (`nopass`).
    pub fn is_nopass(&self) -> bool {
        self.passwords == Passwords::NoPass
    }

    /// Whether a new connection may act as this user without authenticating. Only meaningful for `default`.
    pub fn is_open(&self) -> bool {
        self.is_enabled() && self.is_nopass()
    }

    /// Whether a client may log in with this password.
    pub fn accepts(&self, given: &[u8]) -> bool {
        self.is_enabled() && password::is_accepted(&self.passwords, given)
    }
}

#[derive(Debug)]
pub struct Principals {
    epoch: u64,
    users: Users,
    by_name: BTreeMap<Bytes, Arc<Principal>>,
    default: Arc<Principal>,
}

impl Principals {
    /// Compiles the users. Accounts in `former` whose user has not changed are reused.
    pub fn compile(users: &Users, initial_default: &User, former: Option<&Self>) -> Self {
        let compiled = |name: &Bytes, record: &UserRecord| {
            let unchanged =
                former.filter(|former| former.users.get(name).is_some_and(|known| *known == *record));
            let same = unchanged.and_then(|former| former.by_name.get(name));
            same.cloned().unwrap_or_else(|| Principal::from_record(name, record).continuing(former))
        };
        let by_name: BTreeMap<_, _> =
            users.iter().map(|(name, record)| (name.clone(), compiled(name, record))).collect();
        let default = by_name.get(DEFAULT_USER).cloned();
        let default = default.unwrap_or_else(|| {
            Principal::new(Bytes::from_static(DEFAULT_USER), initial_default).continuing(former)
        });
        Self { epoch: users.version(), users: users.clone(), by_name, default }
    }

    pub(super) fn with_initial_default(&self, initial_default: &User) -> Self {
        Self::compile(&self.users, initial_default, Some(self)).at_epoch(self.epoch)
    }

    pub(super) fn at_epoch(self, epoch: u64) -> Self {
        Self { epoch, ..self }
    }

    /// A topology epoch at which the cluster had these users.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The user that every connection starts as.
    pub fn default_user(&self) -> &Arc<Principal> {
        &self.default
    }

    /// `default` comes first.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Principal>> {
        std::iter::once(&self.default)
            .chain(self.by_name.values().filter(|account| account.name != DEFAULT_USER))
    }

    pub fn get(&self, name: &[u8]) -> Option<&Arc<Principal>> {
        if name == DEFAULT_USER { Some(&self.default) } else { self.by_name.get(name) }
    }

    /// The current account of the same user. `None` if the user was deleted, even if its name has been reused.
    pub fn current(&self, account: &Principal) -> Option<&Arc<Principal>> {
        self.get(&account.name).filter(|now| now.created == account.created)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rivermark_cluster::command::{Bootstrap, SetUser};
    use rivermark_cluster::{Command, Machine, Node, NodeState};
    use rivermark_types::NodeId;

    fn cluster() -> Machine {
        let mut machine = Machine::new();
        let node = Node {
            id: NodeId::new(1),
            rpc_address: "a:1".to_owned(),
            resp_address: "a:2".to_owned(),
            resp_tls_address: String::new(),
            http_address: String::new(),
            state: NodeState::Active,
        };
        let bootstrap = Bootstrap { cluster_id: 1, nodes: vec![node], shards: 1, replication: 1 };
        machine.apply(&Command::Bootstrap(bootstrap)).into_result().expect("a good bootstrap");
        machine
    }

    fn set(machine: &mut Machine, name: &'static str, user: User) {
        let topology = machine.topology();
        let replaces = topology.users().get(name.as_bytes()).map_or(0, |record| record.revision);
        let set = SetUser { name: Bytes::from_static(name.as_bytes()), replaces, user };
        machine.apply(&Command::SetUser(set)).into_result().expect("a good user");
    }

    fn compile(machine: &Machine, former: Option<&Principals>) -> Principals {
        Principals::compile(machine.topology().users(), &User::initial_default(), former)
    }

    #[test]
    fn a_recreated_user_is_a_different_user() {
        let mut machine = cluster();
        set(&mut machine, "bob", User::default());
        let first = compile(&machine, None);
        let bob = first.get(b"bob").expect("just made");
        set(&mut machine, "bob", User { login: Login::Enabled, ..User::default() });
        let second = compile(&machine, Some(&first));
        assert!(second.current(bob).is_some_and(|now| now.login == Login::Enabled));
        machine.apply(&Command::RemoveUsers([Bytes::from_static(b"bob")].into()));
        assert!(compile(&machine, Some(&second)).current(bob).is_none());
        set(&mut machine, "bob", User::default());
        let again = compile(&machine, Some(&second));
        assert!(again.current(bob).is_none() && again.get(b"bob").is_some());
    }

    #[test]
    fn default_user_exists_before_and_after_a_change() {
        let mut machine = cluster();
        let before = compile(&machine, None);
        assert!(before.default_user().is_open() && before.default_user().permissions().is_unrestricted());
        set(&mut machine, "default", User::default());
        let after = compile(&machine, Some(&before));
        assert!(!after.default_user().is_open());
        assert!(after.current(before.default_user()).is_some(), "it is the same user");
    }

    #[test]
    fn unchanged_users_are_not_recompiled() {
        let mut machine = cluster();
        set(&mut machine, "bob", User::default());
        let before = compile(&machine, None);
        set(&mut machine, "eve", User::default());
        let after = compile(&machine, Some(&before));
        let bob = |accounts: &Principals| Arc::clone(accounts.get(b"bob").expect("there"));
        assert!(Arc::ptr_eq(&bob(&before), &bob(&after)));
    }
}
