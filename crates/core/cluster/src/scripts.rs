//! The cache of scripts, and the libraries of functions.
//!
//! Libraries change seldom, and are part of the topology. The cache is not: a program may send a new script with every EVAL, and each
//! new topology goes to all nodes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rivermark_commands::script::{FunctionInfo, Script};
use rivermark_types::limits::{EVAL_SCRIPTS_MAX, LIBRARIES_BYTES_MAX};

/// What a script, a library or a function counts besides its text.
const OVERHEAD_BYTES: usize = 128;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CachedScript {
    pub script: Script,
    /// Whether it came from SCRIPT LOAD, and so is never evicted.
    pub is_loaded: bool,
}

/// The metadata shard has one, and each node another for the scripts that its clients use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScriptCache {
    loaded: BTreeMap<Bytes, Bytes>,
    loaded_bytes: usize,
    /// The next to be evicted comes first.
    evaluated: Vec<Script>,
}

impl ScriptCache {
    pub fn get(&self, hash: &[u8]) -> Option<CachedScript> {
        if let Some((hash, source)) = self.loaded.get_key_value(hash) {
            return Some(CachedScript {
                script: Script { hash: hash.clone(), source: source.clone() },
                is_loaded: true,
            });
        }
        let script = self.evaluated.iter().rfind(|script| script.hash == hash)?.clone();
        Some(CachedScript { script, is_loaded: false })
    }

    pub fn is_loaded(&self, hash: &[u8]) -> bool {
        self.loaded.contains_key(hash)
    }

    /// Makes a script the last to be evicted.
    pub fn touch(&mut self, hash: &[u8]) {
        if let Some(index) = self.evaluated.iter().rposition(|script| script.hash == hash) {
            self.evaluated[index..].rotate_left(1);
        }
    }

    /// Returns false if the loaded scripts leave no room for it.
    pub fn insert(&mut self, CachedScript { script, is_loaded }: CachedScript, bytes_max: usize) -> bool {
        if self.is_loaded(&script.hash) {
            return true;
        }
        if self.loaded_bytes + size_of_script(&script) > bytes_max {
            return false;
        }
        self.evaluated.retain(|other| other.hash != script.hash);
        if is_loaded {
            self.loaded_bytes += size_of_script(&script);
            self.loaded.insert(script.hash, script.source);
        } else {
            self.evaluated.push(script);
        }
        while self.evaluated.len() > EVAL_SCRIPTS_MAX || self.bytes() > bytes_max {
            self.evaluated.remove(0);
        }
        true
    }

    pub fn count(&self) -> usize {
        self.loaded.len() + self.evaluated.len()
    }

    /// The size of the scripts that only SCRIPT FLUSH removes.
    pub fn loaded_bytes(&self) -> usize {
        self.loaded_bytes
    }

    pub fn bytes(&self) -> usize {
        self.loaded_bytes + self.evaluated.iter().map(size_of_script).sum::<usize>()
    }

    /// Inserting these into an empty cache gives an equal one.
    pub(crate) fn to_list(&self) -> Vec<CachedScript> {
        let hashes = self.loaded.keys().chain(self.evaluated.iter().map(|script| &script.hash));
        hashes.filter_map(|hash| self.get(hash)).collect()
    }
}

fn size_of_script(script: &Script) -> usize {
    OVERHEAD_BYTES + script.source.len()
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Library {
    pub name: String,
    pub code: Script,
    /// What the code registers. The node that was sent the library has run it, so no replica has to.
    pub functions: Vec<FunctionInfo>,
}

/// FUNCTION LOAD, RESTORE or FLUSH.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddLibraries {
    pub libraries: Vec<Library>,
    /// Whether all others are deleted.
    pub flushes: bool,
    /// Whether one of the same name and with other code is replaced.
    pub replaces: bool,
}

impl AddLibraries {
    /// The libraries after the change, in the order of their names.
    ///
    /// # Errors
    /// A name is taken, or the libraries are too large. The text has Redis's wording.
    pub fn apply_to(&self, existing: &[Library]) -> Result<Vec<Library>, String> {
        let kept = if self.flushes { &[] } else { existing };
        let mut by_name: BTreeMap<_, _> = kept.iter().map(|library| (&library.name, library)).collect();
        for library in &self.libraries {
            let replaced = by_name.insert(&library.name, library);
            if !self.replaces && replaced.is_some_and(|old| old.code != library.code) {
                return Err(format!("Library '{}' already exists", library.name));
            }
        }
        let mut names = BTreeSet::new();
        let mut bytes: usize = by_name.values().map(|library| size_of_script(&library.code)).sum();
        for function in by_name.values().flat_map(|library| &library.functions) {
            if !names.insert(function.name.to_ascii_lowercase()) {
                return Err(format!("Function {} already exists", function.name.escape_ascii()));
            }
            bytes +=
                OVERHEAD_BYTES + function.name.len() + function.description.as_ref().map_or(0, Bytes::len);
        }
        if bytes > LIBRARIES_BYTES_MAX {
            return Err(format!(
                "All libraries may take at most {} MiB: delete some",
                LIBRARIES_BYTES_MAX >> 20
            ));
        }
        Ok(by_name.into_values().cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES_MAX: usize = 1 << 20;

    fn script(number: usize, bytes: usize, is_loaded: bool) -> CachedScript {
        CachedScript {
            script: Script { hash: number.to_string().into(), source: vec![0; bytes].into() },
            is_loaded,
        }
    }

    #[test]
    fn only_the_least_recently_used_scripts_of_eval_are_evicted() {
        let mut cache = ScriptCache::default();
        for number in 0..=EVAL_SCRIPTS_MAX {
            cache.insert(script(number, 1, number == 0), BYTES_MAX);
        }
        assert_eq!(cache.count(), EVAL_SCRIPTS_MAX + 1);
        cache.touch(b"1");
        cache.insert(script(1000, 1, false), BYTES_MAX);
        assert_eq!([b"0", b"1", b"2", b"3"].map(|hash| cache.get(hash).is_some()), [true, true, false, true]);
    }

    #[test]
    fn loaded_scripts_may_fill_the_cache_but_not_exceed_it() {
        let mut cache = ScriptCache::default();
        cache.insert(script(0, 1, false), BYTES_MAX);
        assert!(!cache.insert(script(1, BYTES_MAX - OVERHEAD_BYTES + 1, true), BYTES_MAX));
        assert!(cache.insert(script(1, BYTES_MAX - OVERHEAD_BYTES, true), BYTES_MAX));
        assert_eq!((cache.get(b"0"), cache.bytes()), (None, BYTES_MAX));
    }

    #[test]
    fn libraries_have_a_limit_and_distinct_functions() {
        let add = |name: &str, function: &'static str, bytes| {
            let functions =
                vec![FunctionInfo { name: function.into(), description: None, flags: Default::default() }];
            let library = Library { name: name.into(), code: script(0, bytes, true).script, functions };
            AddLibraries { libraries: vec![library], flushes: false, replaces: false }
        };
        let largest = LIBRARIES_BYTES_MAX - 2 * OVERHEAD_BYTES - 1;
        assert!(
            add("a", "f", largest).apply_to(&[]).is_ok() && add("a", "f", largest + 1).apply_to(&[]).is_err()
        );
        let existing = add("a", "f", 1).libraries;
        assert_eq!(add("a", "f", 1).apply_to(&existing).as_ref(), Ok(&existing));
        assert_eq!(add("a", "f", 2).apply_to(&existing), Err("Library 'a' already exists".into()));
        assert_eq!(add("b", "F", 1).apply_to(&existing), Err("Function F already exists".into()));
    }
}
