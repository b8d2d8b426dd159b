//! Remembers commands that worked only because two slots share a shard. They may get CROSSSLOT once that shard is split.

use std::time::Duration;

use parking_lot::Mutex;
use rivermark_types::StreamKey;
use tokio::sync::Notify;
use tokio::time::Instant;

const REMEMBERED_FOR: Duration = rivermark_cluster::Colocation::REMEMBERED_FOR;
/// The names are only shown to an operator, and routers send them with every status request.
const NAME_BYTES_MAX: usize = 256;

#[derive(Debug, Default)]
pub struct Colocation {
    state: Mutex<State>,
    pub noticed: Notify,
}

#[derive(Debug, Default)]
struct State {
    commands: u64,
    at: Option<Instant>,
    /// The buffers are reused, because an application may send such commands all the time.
    names: [Vec<u8>; 2],
}

impl Colocation {
    pub fn record(&self, one: &StreamKey, other: &StreamKey) {
        if self.state.lock().record([one, other], Instant::now()) {
            self.noticed.notify_one();
        }
    }

    /// For a command in a script that needs all keys. Its name stands for both keys.
    pub fn record_keyspace(&self, command: &str) {
        self.state.lock().record_names([command.as_bytes(); 2], Instant::now());
        self.noticed.notify_one();
    }

    /// Since the process started.
    pub fn commands(&self) -> u64 {
        self.state.lock().commands
    }

    /// The age of the latest such command and the names of two of its keys, if it came within the last day.
    pub fn latest(&self) -> Option<(Duration, [Vec<u8>; 2])> {
        self.state.lock().latest(Instant::now())
    }
}

impl State {
    /// Returns whether the keys could be separated.
    fn record(&mut self, keys: [&StreamKey; 2], now: Instant) -> bool {
        if keys[0].slot() == keys[1].slot() {
            return false;
        }
        self.record_names(keys.map(|key| &key.name()[..]), now);
        true
    }

    fn record_names(&mut self, names: [&[u8]; 2], now: Instant) {
        self.commands += 1;
        self.at = Some(now);
        for (kept, name) in self.names.iter_mut().zip(names) {
            kept.clear();
            kept.extend_from_slice(&name[..name.len().min(NAME_BYTES_MAX)]);
        }
    }

    fn latest(&self, now: Instant) -> Option<(Duration, [Vec<u8>; 2])> {
        let age = now - self.at?;
        (age < REMEMBERED_FOR).then(|| (age, self.names.clone()))
    }
}

#[cfg(test)]
mod tests {
    use rivermark_types::DatabaseIndex;

    use super::*;

    #[test]
    fn the_latest_keys_of_different_slots_are_remembered_for_a_day() {
        let key = |name: &str| StreamKey::new(DatabaseIndex::new(0).expect("valid"), name.to_owned().into());
        let mut state = State::default();
        let start = Instant::now();
        let second = Duration::from_secs(1);
        state.record([&key("{a}1"), &key("{a}2")], start);
        assert_eq!((state.commands, state.latest(start)), (0, None), "one slot is never split");

        state.record([&key("first"), &key("second")], start);
        state.record([&key("a"), &key(&"b".repeat(1000))], start + second);
        let names = [b"a".to_vec(), vec![b'b'; NAME_BYTES_MAX]];
        assert_eq!(state.latest(start + REMEMBERED_FOR), Some((REMEMBERED_FOR - second, names)));
        assert_eq!((state.commands, state.latest(start + REMEMBERED_FOR + second)), (2, None));
    }
}
