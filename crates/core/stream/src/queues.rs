//! The shard-wide state of policies, and the choice of the timers that a batch handles.

use std::sync::Arc;

use rivermark_commands::codec::{DecodeError, Reader, WireValue};
use rivermark_commands::command::{AssignedRole, ClusterInfo, GroupRef, QueueCommand, Role};
use rivermark_commands::policy::DefaultPolicy;
use rivermark_commands::{Command, Rejection};
use rivermark_types::limits::LEASE_HOLD_MS;
use rivermark_types::{StreamKey, UnixMillis, versions};

use crate::keyspace::Keyspace;
use crate::timers::Timer;

/// How many streams or groups a batch handles for each kind of timer.
pub(crate) const DUE_MAX: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueState {
    pub cluster: Arc<ClusterInfo>,
    /// No lease ends before this stamp.
    pub leases_held_until: UnixMillis,
    /// Set from the beginning of a term until its first batch, whose stamp the hold counts from.
    is_hold_pending: bool,
    /// A snapshot has it in a record of its own.
    pub assigned: AssignedRole,
    /// Whether the keys are those of a point of the source, whose streams need no suspension. It has a record of its own too.
    pub holds_point: bool,
}

impl WireValue for QueueState {
    fn encode(&self, out: &mut Vec<u8>) {
        self.cluster.encode(out);
        (self.leases_held_until, self.is_hold_pending).encode(out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (cluster, (leases_held_until, is_hold_pending)): (ClusterInfo, _) = WireValue::decode(reader)?;
        Ok(Self {
            cluster: Arc::new(cluster.detached()),
            leases_held_until,
            is_hold_pending,
            assigned: AssignedRole::default(),
            holds_point: false,
        })
    }
}

/// The timers that are due when a batch begins. Those that its commands cause are left to the next one, so that the blobs
/// which a batch needs are known beforehand.
pub(crate) struct Due {
    pub delays: Vec<StreamKey>,
    pub leases: Vec<GroupRef>,
    pub waits: Vec<GroupRef>,
    pub retention: Vec<StreamKey>,
}

impl QueueState {
    #[inline]
    pub fn is_primary(&self) -> bool {
        self.assigned.role == Role::Primary
    }

    /// A standby's clock must destroy nothing, so only its source removes keys. Reads hide those that have expired.
    #[inline]
    pub fn keeps_expired_keys(&self, version: u32) -> bool {
        !self.is_primary() && version >= versions::POINTS
    }

    /// The rejection, if the shard's role does not allow a command.
    #[inline]
    pub fn refusal(&self, command: &Command) -> Option<Rejection> {
        if let Some(import) = command.import() {
            return (!self.assigned.role.admits(import)).then_some(Rejection::NotFollower);
        }
        let is_refused = match self.assigned.role {
            Role::Primary => false,
            Role::Promoting if ends_import(command) => false,
            Role::Standby { .. } | Role::Promoting => command.is_client_write(),
        };
        is_refused.then_some(Rejection::ReadOnly)
    }

    /// The streams of a standby have the policies of their originals, and no others.
    pub fn default_for(&self, key: &StreamKey, version: u32) -> Option<&DefaultPolicy> {
        DefaultPolicy::find(&self.cluster.defaults, key.name(), version).filter(|_| self.is_primary())
    }

    /// Without leases there is nothing to hold, and the state stays as earlier releases have it.
    pub fn begin_term(&mut self, keyspace: &Keyspace) {
        self.is_hold_pending |= keyspace.timers().next(Timer::Lease).is_some();
    }

    pub fn begin_batch(&mut self, stamp: UnixMillis) {
        if std::mem::take(&mut self.is_hold_pending) {
            self.leases_held_until = stamp.plus_ms(LEASE_HOLD_MS);
        }
    }

    /// When a batch is needed next.
    pub fn next_timer(&self, keyspace: &Keyspace) -> Option<UnixMillis> {
        if !self.is_primary() {
            return None;
        }
        let timers = keyspace.timers();
        if self.is_hold_pending || timers.is_empty() {
            return self.is_hold_pending.then_some(UnixMillis::default());
        }
        let lease = timers.next(Timer::Lease).map(|at| at.max(self.leases_held_until));
        let others = [Timer::Delay, Timer::Wait, Timer::Retention].map(|kind| timers.next(kind));
        others.into_iter().chain([lease]).flatten().min()
    }

    pub fn due(&self, keyspace: &Keyspace, stamp: UnixMillis) -> Option<Due> {
        self.next_timer(keyspace).filter(|at| *at <= stamp)?;
        let streams = |kind| keyspace.timers().due(kind, stamp).take(DUE_MAX);
        let groups = |kind| {
            let of_stream = |key: &'_ StreamKey| {
                let names = keyspace.get(key).into_iter().flat_map(|stream| stream.groups.due(kind, stamp));
                let key = key.clone();
                names.map(move |group| GroupRef { key: key.clone(), group: group.clone() })
            };
            streams(kind).flat_map(of_stream).take(DUE_MAX).collect()
        };
        let are_leases_held = self.is_hold_pending || stamp < self.leases_held_until;
        Some(Due {
            delays: streams(Timer::Delay).cloned().collect(),
            leases: if are_leases_held { Vec::new() } else { groups(Timer::Lease) },
            waits: groups(Timer::Wait),
            retention: streams(Timer::Retention).cloned().collect(),
        })
    }
}

fn ends_import(command: &Command) -> bool {
    matches!(command, Command::Queue(it) if matches!(**it, QueueCommand::SetImporting { is_importing: false, .. }))
}
