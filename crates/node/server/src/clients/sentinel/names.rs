//! The master names for which a node publishes events. Clients ignore events that do not have their name.

use std::collections::VecDeque;

use rivermark_types::limits::SENTINEL_NAMES_MAX;

#[derive(Debug)]
pub struct MasterNames {
    configured: Vec<String>,
    /// The others that clients have asked for, the most recent one last.
    requested: VecDeque<String>,
}

impl MasterNames {
    pub(super) fn new(configured: &[String]) -> Self {
        Self { configured: configured.to_vec(), requested: VecDeque::new() }
    }

    pub fn configured(&self) -> &[String] {
        &self.configured
    }

    pub fn remember(&mut self, name: &str) {
        if self.configured.iter().any(|known| known == name) {
            return;
        }
        self.requested.retain(|known| known != name);
        if self.requested.len() == SENTINEL_NAMES_MAX {
            self.requested.pop_front();
        }
        self.requested.push_back(name.to_owned());
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &String> {
        self.configured.iter().chain(&self.requested)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_displace_only_the_names_that_were_requested_longest_ago() {
        let mut names = MasterNames::new(&["a", "b", "c"].map(str::to_owned));
        for number in 0..2 * SENTINEL_NAMES_MAX {
            ["a", "often", &number.to_string()].into_iter().for_each(|name| names.remember(name));
        }
        assert_eq!(names.configured(), ["a", "b", "c"]);
        assert_eq!(names.all().count(), 3 + SENTINEL_NAMES_MAX);
        let count = |name: &str| names.all().filter(|known| *known == name).count();
        assert_eq!(["a", "often", "0", "127"].map(count), [1, 1, 0, 1]);
    }
}
