//! The master names for which a node publishes events. Clients ignore events that do not have their name.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use rivermark_types::limits::SENTINEL_NAMES_MAX;
use tokio::time::Instant;

/// Clients ask only when they connect.
const IN_USE_FOR: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Debug)]
pub struct MasterNames {
    configured: Vec<String>,
    /// The names that clients have asked for, and when. The most recent one is last.
    requested: VecDeque<(String, Instant)>,
}

impl MasterNames {
    pub(super) fn new(configured: &[String]) -> Self {
        Self { configured: configured.to_vec(), requested: VecDeque::new() }
    }

    pub fn configured(&self) -> &[String] {
        &self.configured
    }

    pub fn remember(&mut self, name: &str) {
        self.requested.retain(|(known, _)| known != name);
        if !self.configured.iter().any(|known| known == name) && self.others().count() == SENTINEL_NAMES_MAX {
            let oldest = self.others().next().cloned();
            self.requested.retain(|(known, _)| Some(known) != oldest.as_ref());
        }
        self.requested.push_back((name.to_owned(), Instant::now()));
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &String> {
        self.configured.iter().chain(self.others())
    }

    /// A single configured name may be only the default, so it counts once a client has asked for it.
    pub fn in_use(&self) -> BTreeSet<&str> {
        let recent = self.requested.iter().filter(|(_, at)| at.elapsed() < IN_USE_FOR).map(|(name, _)| name);
        recent
            .chain(self.configured.iter().filter(|_| self.configured.len() > 1))
            .map(String::as_str)
            .collect()
    }

    fn others(&self) -> impl Iterator<Item = &String> {
        self.requested.iter().map(|(name, _)| name).filter(|name| !self.configured.contains(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_displace_only_the_names_that_were_requested_longest_ago() {
        let mut names = MasterNames::new(&["a", "b", "c"].map(str::to_owned));
        for number in 0..2 * SENTINEL_NAMES_MAX {
            for name in ["a", "often", &number.to_string()] {
                names.remember(name);
            }
        }
        assert_eq!(names.configured(), ["a", "b", "c"]);
        assert_eq!(names.all().count(), 3 + SENTINEL_NAMES_MAX);
        let count = |name: &str| names.all().filter(|known| *known == name).count();
        assert_eq!(["a", "often", "0", "127"].map(count), [1, 1, 0, 1]);
    }
}
