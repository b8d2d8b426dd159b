//! The sources of the scripts and libraries that a node has recently sent or run, so that calls need only name their hashes.

use std::collections::BTreeMap;
use std::sync::Mutex;

use bytes::Bytes;
use rivermark_commands::script::Script;

/// All scripts of BullMQ take about 1 MiB. A node keeps twice this at most.
const GENERATION_BYTES_MAX: usize = 16 << 20;
/// A program that puts its arguments into the source would otherwise take hours to fill the generations.
const GENERATION_SOURCES_MAX: usize = 4096;
/// What a source counts besides its text.
const OVERHEAD_BYTES: usize = 128;

#[derive(Debug, Default)]
pub struct Sources(Mutex<Generations>);

/// A source is forgotten once a whole generation of others has been used since its last use.
#[derive(Debug, Default)]
struct Generations {
    current: BTreeMap<Bytes, Bytes>,
    current_bytes: usize,
    previous: BTreeMap<Bytes, Bytes>,
}

impl Sources {
    pub fn get(&self, hash: &[u8]) -> Option<Bytes> {
        let mut generations = self.0.lock().expect("no holder panics");
        if let Some(source) = generations.current.get(hash) {
            return Some(source.clone());
        }
        let (hash, source) = generations.previous.remove_entry(hash)?;
        generations.insert(hash, source.clone());
        Some(source)
    }

    /// Copies the source if it is new, because it may be a slice of a larger buffer.
    pub fn remember(&self, script: &Script) {
        if self.get(&script.hash).is_none() {
            let copies = (Bytes::copy_from_slice(&script.hash), Bytes::copy_from_slice(&script.source));
            self.0.lock().expect("no holder panics").insert(copies.0, copies.1);
        }
    }
}

impl Generations {
    fn insert(&mut self, hash: Bytes, source: Bytes) {
        let bytes = OVERHEAD_BYTES + source.len();
        if self.current_bytes + bytes > GENERATION_BYTES_MAX || self.current.len() >= GENERATION_SOURCES_MAX {
            self.previous = std::mem::take(&mut self.current);
            self.current_bytes = 0;
        }
        self.current_bytes += bytes;
        self.current.insert(hash, source);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sources_that_are_no_longer_used_are_forgotten() {
        let sources = Sources::default();
        let source = Bytes::from(vec![b' '; GENERATION_BYTES_MAX / 3]);
        for number in 0..6_u8 {
            sources.remember(&Script { hash: vec![number].into(), source: source.clone() });
            assert!(sources.get(&[0]).is_some());
        }
        assert_eq!([1, 5].map(|number| sources.get(&[number]).is_some()), [false, true]);
    }

    #[test]
    fn few_of_many_small_sources_are_kept() {
        let sources = Sources::default();
        let hash = |number: usize| Bytes::from(number.to_string());
        for number in 0..=2 * GENERATION_SOURCES_MAX {
            sources.remember(&Script { hash: hash(number), source: "return 1".into() });
        }
        assert!(sources.get(&hash(0)).is_none());
        assert!(sources.get(&hash(GENERATION_SOURCES_MAX)).is_some());
    }
}
