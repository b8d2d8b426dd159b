//! Applies commands. The code of each is in the file named after it.

mod expire;
mod keys;
mod load;
mod rename;
mod transaction;
mod transfer;
mod xack;
mod xadd;
mod xautoclaim;
mod xcfgset;
mod xclaim;
mod xdel;
mod xdelex;
mod xgroup;
mod xnack;
mod xreadgroup;
mod xsetid;
mod xtrim;

use rivermark_commands::Tally;
use rivermark_commands::command::{Command, Settings};
use rivermark_commands::outcome::Outcome;
use rivermark_types::{StreamKey, UnixMillis};

use crate::effect::Effects;
use crate::keyspace::{Keyspace, StreamMut};
use crate::transfers::Transfers;

/// The state that a transition may change, and the current stamp.
pub(crate) struct Change<'a> {
    pub keyspace: &'a mut Keyspace,
    pub transfers: &'a mut Transfers,
    pub settings: &'a mut Settings,
    pub effects: &'a mut Effects,
    pub tally: &'a mut Tally,
    pub stamp: UnixMillis,
}

impl Change<'_> {
    /// The stream of a key that counts as a hit or a miss. As in Redis, commands about pending entries count their key,
    /// and others that write do not.
    pub fn look_up(&mut self, key: &StreamKey) -> Option<StreamMut<'_>> {
        let stream = self.keyspace.get_mut(key);
        self.tally.count_lookup(stream.is_some());
        stream
    }
}

/// Applies one command. Neither before nor after it does any key have a deadline at or before the stamp.
pub(crate) fn apply(change: &mut Change<'_>, command: &Command) -> Outcome {
    match command {
        Command::XAdd(arguments) => xadd::apply(change, arguments),
        Command::XTrim(arguments) => xtrim::apply(change, arguments),
        Command::XDel(arguments) => xdel::apply(change, arguments),
        Command::XSetId(arguments) => xsetid::apply(change, arguments),
        Command::XGroupCreate(arguments) => xgroup::create(change, arguments),
        Command::XGroupSetId(arguments) => xgroup::set_id(change, arguments),
        Command::XGroupDestroy(target) => xgroup::destroy(change, target),
        Command::XGroupCreateConsumer(target) => xgroup::create_consumer(change, target),
        Command::XGroupDelConsumer(target) => xgroup::delete_consumer(change, target),
        Command::XReadGroup(arguments) => xreadgroup::apply(change, arguments),
        Command::XAck(arguments) => xack::apply(change, arguments),
        Command::XClaim(arguments) => xclaim::apply(change, arguments),
        Command::XAutoClaim(arguments) => xautoclaim::apply(change, arguments),
        Command::XDelEx(arguments) => xdelex::delete(change, arguments),
        Command::XAckDel(arguments) => xdelex::acknowledge(change, arguments),
        Command::XNack(arguments) => xnack::apply(change, arguments),
        Command::XCfgSet(arguments) => xcfgset::configure(change, arguments),
        Command::XIdmpRecord(arguments) => xcfgset::record(change, arguments),
        Command::Rename(arguments) => rename::rename(change, arguments),
        Command::Copy(arguments) => rename::copy(change, arguments),
        Command::Restore(arguments) => rename::restore(change, arguments),
        Command::Load(arguments) => load::apply(change, arguments),
        Command::Delete(keys) => keys::delete(change, keys),
        Command::Expire(arguments) => expire::expire(change, arguments),
        Command::Persist(key) => expire::persist(change, key),
        Command::FlushDatabase(database) => keys::flush_database(change, *database),
        Command::FlushAll => keys::flush_all(change),
        Command::Configure(settings) => {
            *change.settings = *settings;
            Outcome::Done
        }
        Command::Transaction(transaction) => transaction::apply(change, transaction),
        Command::Transfer(transfer) => transfer::apply(change, transfer),
    }
}

/// An integer outcome, capped at the greatest one there is.
pub(crate) fn integer(count: u64) -> Outcome {
    Outcome::Integer(i64::try_from(count).unwrap_or(i64::MAX))
}
