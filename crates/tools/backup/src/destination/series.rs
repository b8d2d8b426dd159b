//! A directory or a bucket's prefix with periodic backups, for schedulers that have no shell to name them and to delete old ones.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use rivermark_output::gaps::Gaps;
use rivermark_output::result::{self, json};
use rivermark_output::shell::quote;
use rivermark_output::{human, say};

use crate::bucket::{Prefix, is_url};
use crate::clock;
use crate::reader::{BackupFile, BadFile};
use crate::report::add_gaps_of_backup;

const DAY_MS: u64 = 86_400_000;

pub(crate) struct Series {
    directory: PathBuf,
    now_ms: u64,
}

impl Series {
    pub(crate) fn open(directory: &Path) -> anyhow::Result<Self> {
        if !is_url(directory) {
            fs::create_dir_all(directory)
                .with_context(|| format!("cannot create the directory {}", directory.display()))?;
        }
        Ok(Self { directory: directory.to_owned(), now_ms: clock::now().get() })
    }

    pub(crate) fn next_path(&self) -> PathBuf {
        self.directory.join(name_at(self.now_ms))
    }

    /// Deletes the backups of the series that are older than this, except each cluster's newest complete one. Their names count,
    /// because copying a file changes its times.
    pub(crate) fn prune(&self, keep_days: u32) -> anyhow::Result<()> {
        let oldest = name_at(self.now_ms.saturating_sub(u64::from(keep_days) * DAY_MS));
        let failed = || format!("the backup is complete, but {} cannot be listed", self.directory.display());
        let bucket =
            is_url(&self.directory).then(|| Prefix::at(&self.directory)).transpose().with_context(failed)?;
        let names = match &bucket {
            Some(prefix) => {
                prefix.list(None).map(|objects| objects.into_iter().map(|(name, _)| name).collect())
            }
            None => file_names(&self.directory),
        };
        let mut names: Vec<String> = names.with_context(failed)?;
        names.retain(|name| has_shape_of(name, &oldest));
        names.sort_by(|one, other| other.cmp(one));
        let (mut removed, mut errors) = (Vec::new(), Vec::new());
        let mut kept = Kept::default();
        // The recent backups matter only if there are old ones.
        for name in names.iter().filter(|_| names.last().is_some_and(|last| *last < oldest)) {
            let path = self.directory.join(name);
            let age = match name {
                _ if *name == name_at(self.now_ms) => Age::JustWritten,
                _ if *name >= oldest => Age::Recent,
                _ => Age::Old,
            };
            match kept.add(&path, age) {
                _ if age != Age::Old => continue,
                Ok(None) => {}
                Ok(Some(reason)) => {
                    say!("kept {}, {reason}", quote(&path));
                    continue;
                }
                Err(error) => {
                    errors.push(format!("{error:#}, so it may be the last backup of a cluster"));
                    continue;
                }
            }
            let deleted = match &bucket {
                Some(prefix) => prefix.delete(name),
                None => fs::remove_file(&path).map_err(Into::into),
            };
            match deleted {
                Ok(()) => {
                    say!("deleted {}", quote(&path));
                    removed.push(path.display().to_string());
                }
                Err(error) => errors.push(format!("{}: {error:#}", quote(&path))),
            }
        }
        result::record(json!({ "deleted": removed }));
        ensure!(
            errors.is_empty(),
            "the backup is complete, but these old ones could not be deleted: {}",
            errors.join("; ")
        );
        Ok(())
    }
}

/// What the backups that stay have. It gets the backups from the newest to the oldest.
#[derive(Default)]
struct Kept {
    clusters_with_complete: BTreeSet<u128>,
    clusters_with_any: BTreeSet<u128>,
    /// The ids of the backups on which they build.
    bases: BTreeSet<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Age {
    JustWritten,
    Recent,
    Old,
}

impl Kept {
    /// Returns why a backup stays even if it is old.
    ///
    /// # Errors
    /// The file cannot be read, although it may be intact.
    fn add(&mut self, path: &Path, age: Age) -> anyhow::Result<Option<&'static str>> {
        let file = match BackupFile::open(path, 1) {
            Err(error) if is_useless(&error) => return Ok(None),
            opened => opened?,
        };
        let reason = if self.is_last_of_cluster(&file, age)? {
            Some("which is the last backup of another cluster")
        } else {
            self.bases.contains(&file.id()).then_some("on which a later backup builds")
        };
        if reason.is_some() || age != Age::Old {
            self.bases.extend(file.summary.earlier.iter().map(|(id, _)| id));
        }
        Ok(reason)
    }

    /// Returns whether a backup is its cluster's newest complete one, or its newest of all.
    fn is_last_of_cluster(&mut self, file: &BackupFile, age: Age) -> anyhow::Result<bool> {
        let Some(cluster) = file.topology.cluster_id().filter(|id| !self.clusters_with_complete.contains(id))
        else {
            return Ok(false);
        };
        let mut gaps = Gaps::default();
        add_gaps_of_backup(&mut gaps, &file.summary.missing_shards, &file.topology);
        if !gaps.is_empty() || !file.summary.earlier.is_empty() {
            return Ok(self.clusters_with_any.insert(cluster));
        }
        // A damaged backup must not displace an earlier one.
        match if age == Age::JustWritten { Ok(()) } else { file.check_frames(|_| ()) } {
            Ok(()) => Ok(self.clusters_with_complete.insert(cluster)),
            Err(error) if is_useless(&error) => Ok(self.clusters_with_any.insert(cluster)),
            Err(error) => Err(error),
        }
    }
}

fn is_useless(error: &anyhow::Error) -> bool {
    error.downcast_ref::<BadFile>().is_some_and(BadFile::is_useless)
}

fn file_names(directory: &Path) -> anyhow::Result<Vec<String>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

/// Names sort by time.
fn name_at(unix_ms: u64) -> String {
    format!("rivermark-{}Z.backup", human::utc(unix_ms).replace(' ', "T").replace(':', ""))
}

/// Whether `name` belongs to the series, as `other` does.
fn has_shape_of(name: &str, other: &str) -> bool {
    let shape = |name: &str| name.replace(|character: char| character.is_ascii_digit(), "0");
    shape(name) == shape(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_backups_of_the_series_are_deleted() {
        let directory = tempfile::tempdir().expect("a directory");
        let series = Series { directory: directory.path().to_owned(), now_ms: 1_800_000_000_000 };
        assert!(series.next_path().ends_with("rivermark-2027-01-15T080000Z.backup"));
        let kept = [
            "before-upgrade.backup",
            "rivermark-1.backup",
            "rivermark-2020-01-01T000000Z.backup.gz",
            "rivermark-2027-01-13T080000Z.backup",
        ];
        for name in kept
            .into_iter()
            .chain(["rivermark-2027-01-13T075959Z.backup", "rivermark-2020-01-01T000000Z.backup"])
        {
            fs::write(directory.path().join(name), "").expect("written");
        }
        series.prune(2).expect("pruned");
        let mut left: Vec<_> = fs::read_dir(directory.path())
            .expect("listed")
            .map(|entry| entry.expect("read").file_name())
            .collect();
        left.sort();
        assert_eq!(left, kept);
    }

    #[test]
    fn what_cannot_be_deleted_is_named_and_keeps_no_other_backup() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |day: u64| directory.path().join(name_at(day * DAY_MS));
        fs::create_dir(path(5)).expect("created");
        for day in (0..10).filter(|day| *day != 5) {
            fs::write(path(day), "").expect("written");
        }
        let series = Series { directory: directory.path().to_owned(), now_ms: 100 * DAY_MS };
        let error = series.prune(1).expect_err("a directory is in the way").to_string();
        assert!(error.contains(&name_at(5 * DAY_MS)), "{error}");
        assert_eq!(fs::read_dir(directory.path()).expect("listed").count(), 1);
    }
}
