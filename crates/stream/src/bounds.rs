//! What a shard refuses whatever its streams hold: keys of other shards, and growth beyond its memory.

use rivermark_commands::codec::wire_struct;
use rivermark_commands::command::{Bound, MoveKind, Step, Transaction, Transfer};
use rivermark_commands::{Command, Rejection, RequestKeys};
use rivermark_types::{Slot, UnixMillis};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// Empty until the shard is told. It then takes any key.
    pub slots: Vec<(Slot, Slot)>,
    pub bytes_max: Option<u64>,
    /// Nothing may grow before this stamp.
    pub held_until: UnixMillis,
}

wire_struct! {
    Bounds { slots, bytes_max, held_until }
}

impl Bounds {
    /// If so, no replica runs the first release, which does not know bounds.
    pub(crate) fn are_set(&self) -> bool {
        *self != Self::default()
    }

    pub(crate) fn set(&mut self, bound: &Bound, stamp: UnixMillis) {
        match bound {
            Bound::Slots(slots) => self.slots.clone_from(slots),
            Bound::Bytes(max) => self.bytes_max = *max,
            Bound::HoldMs(ms) => self.held_until = UnixMillis::new(stamp.get().saturating_add(*ms)),
        }
    }

    pub(crate) fn own(&self, mut keys: RequestKeys<'_>) -> bool {
        let is_owned = |slot: Slot| self.slots.iter().any(|(first, last)| (*first..=*last).contains(&slot));
        self.slots.is_empty() || keys.all(|key| is_owned(key.slot()))
    }

    /// Why a shard that stores `bytes` refuses a command, if it does. A transaction is judged as a whole.
    pub(crate) fn refusal(&self, command: &Command, bytes: usize, stamp: UnixMillis) -> Option<Rejection> {
        if !self.own(command.keys()) {
            return Some(Rejection::ForeignSlot);
        }
        let full = self.bytes_max.filter(|max| bytes as u64 > *max).map(|_| Rejection::OutOfMemory);
        full.or((stamp < self.held_until).then_some(Rejection::MemoryShort)).filter(|_| needs_memory(command))
    }
}

/// The commands that Redis flags as `denyoom`. A parcel that has been posted is never refused, because its sender has decided.
fn needs_memory(command: &Command) -> bool {
    let any_step = |transaction: &Transaction| {
        transaction.steps.iter().any(|step| matches!(step, Step::Command(command) if needs_memory(command)))
    };
    match command {
        Command::XAdd(_)
        | Command::XSetId(_)
        | Command::XGroupCreate(_)
        | Command::XGroupCreateConsumer(_)
        | Command::Copy(_)
        | Command::Restore(_)
        | Command::Load(_) => true,
        Command::Transaction(transaction) => any_step(transaction),
        Command::Transfer(transfer) => match &**transfer {
            Transfer::Post { own, others, .. } => {
                any_step(own)
                    || others
                        .iter()
                        .flat_map(|(_, part)| Transaction::unpack(part))
                        .any(|part| any_step(&part))
            }
            Transfer::PostStream(_, moved) => moved.kind == MoveKind::Copy,
            Transfer::Receive { .. } | Transfer::ReceivePiece { .. } | Transfer::Settle { .. } => false,
        },
        _ => false,
    }
}
