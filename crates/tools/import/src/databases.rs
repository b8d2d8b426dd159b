//! Which databases are copied, and into which ones.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use anyhow::{bail, ensure};
use rivermark_types::limits::DATABASES;

/// The databases that the user gave for one side: with an option, and in the URL.
pub(crate) type DatabaseSelection<'a> = (&'a [RangeInclusive<u16>], Option<i64>);

/// Maps source database numbers to target ones. Empty if all databases are copied and keep their numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Databases(BTreeMap<u32, u32>);

impl Databases {
    pub fn choose(source: DatabaseSelection<'_>, target: DatabaseSelection<'_>) -> anyhow::Result<Self> {
        let mut from = numbers(source)?;
        let mut to = numbers(target)?;
        let is_contradictory = target.1.is_some_and(|named| to.iter().any(|to| i64::from(*to) != named));
        ensure!(!is_contradictory, "--to and --to-db specify different databases: remove one of them");
        // Many URLs end in /0 by convention, so it does not count as a selection.
        if from.is_empty() && target.0.is_empty() && to.iter().all(|to| *to == 0) {
            return Ok(Self::default());
        }
        if from.is_empty() {
            from.push(0);
        }
        if to.is_empty() {
            to.clone_from(&from);
        }
        ensure!(
            from.len() == to.len(),
            "the numbers of source and target databases differ ({} and {}): list as many with --to-db as with --db",
            from.len(),
            to.len()
        );
        if let Some(number) = to.iter().find(|number| **number >= DATABASES.into()) {
            bail!(
                "Rivermark has databases 0 to {}, but not {number}: choose another with --to-db",
                DATABASES - 1
            );
        }
        let pairs: BTreeSet<(u32, u32)> = from.into_iter().zip(to).collect();
        let targets: BTreeSet<u32> = pairs.iter().map(|(_, to)| *to).collect();
        let map: BTreeMap<u32, u32> = pairs.iter().copied().collect();
        ensure!(
            map.len() == pairs.len() && targets.len() == pairs.len(),
            "a database is listed twice: each source database needs its own target database"
        );
        Ok(Self(map))
    }

    /// The source's databases that the user has chosen; `None` for all.
    pub fn chosen(&self) -> Option<BTreeSet<u32>> {
        (!self.0.is_empty()).then(|| self.0.keys().copied().collect())
    }

    pub fn selects(&self, database: u32) -> bool {
        self.0.is_empty() || self.0.contains_key(&database)
    }

    pub fn at_target(&self, database: u32) -> u32 {
        self.0.get(&database).copied().unwrap_or(database)
    }

    pub fn fits_target(&self, database: u32) -> bool {
        self.at_target(database) < DATABASES.into()
    }
}

/// The option overrides the URL.
fn numbers((ranges, named): DatabaseSelection<'_>) -> anyhow::Result<Vec<u32>> {
    match named.filter(|_| ranges.is_empty()).map(u32::try_from) {
        Some(Ok(named)) => Ok(vec![named]),
        Some(Err(_)) => bail!("the URL must end in a valid database number, such as /2"),
        None => Ok(ranges.iter().cloned().flatten().map(u32::from).collect()),
    }
}

#[cfg(test)]
#[expect(clippy::single_range_in_vec_init, reason = "the options are lists of ranges")]
mod tests {
    use super::*;

    #[test]
    fn databases_are_paired_by_urls_and_options() {
        let pairs =
            |source, target| Databases::choose(source, target).unwrap().0.into_iter().collect::<Vec<_>>();
        assert_eq!(pairs((&[], None), (&[], None)), []);
        assert_eq!(pairs((&[], None), (&[], Some(0))), []);
        assert_eq!(pairs((&[], None), (&[], Some(2))), [(0, 2)]);
        assert_eq!(pairs((&[], Some(20)), (&[], Some(0))), [(20, 0)]);
        assert_eq!(pairs((&[1..=2, 2..=2], Some(0)), (&[], None)), [(1, 1), (2, 2)]);
        assert_eq!(pairs((&[21..=21, 4..=5], None), (&[0..=2], None)), [(4, 1), (5, 2), (21, 0)]);
    }

    #[test]
    fn databases_are_neither_merged_nor_guessed() {
        let error = |source, target| Databases::choose(source, target).unwrap_err().to_string();
        assert!(error((&[], Some(16)), (&[], None)).contains("but not 16: choose another with --to-db"));
        assert!(error((&[0..=3], None), (&[], Some(2))).contains("as many"));
        assert!(error((&[0..=1], None), (&[2..=2, 2..=2], None)).contains("listed twice"));
        assert!(error((&[], Some(1)), (&[3..=3], Some(2))).contains("different databases"));
        assert!(error((&[], Some(-1)), (&[], None)).contains("such as /2"));
    }
}
