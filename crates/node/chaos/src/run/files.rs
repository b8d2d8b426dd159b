//! The files of a run: the cluster's directory, and the reports.

use std::fs::{self, File, OpenOptions};
use std::io::{BufWriter, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rivermark_oracle::History;
use rivermark_oracle::queues::Queue;
use tempfile::TempDir;

use crate::arguments::ChaosArguments;
use crate::report::{Report, junit_of_error};

pub struct Files {
    /// Removed at the end, unless it is kept.
    directory: TempDir,
    is_kept: bool,
    html: Option<PathBuf>,
    json: Option<PathBuf>,
    junit: Option<PathBuf>,
}

impl Files {
    /// Fails before the run, and not after it, if a report cannot be written.
    pub fn prepare(arguments: &ChaosArguments, seed: u64) -> Result<Self> {
        for path in arguments.report.iter().chain(&arguments.json).chain(&arguments.junit) {
            anyhow::ensure!(
                path != Path::new("-"),
                "a report needs a file, because the program shares the standard output"
            );
            ensure_writable(path)
                .with_context(|| format!("cannot write the report to {}", path.display()))?;
        }
        let parent = arguments.data_dir.clone().unwrap_or_else(std::env::temp_dir);
        let is_kept = arguments.data_dir.is_some();
        let create = || {
            fs::create_dir_all(&parent)?;
            let prefix = format!("rivermark-chaos-{seed}-");
            tempfile::Builder::new()
                .prefix(&prefix)
                .permissions(fs::Permissions::from_mode(0o700))
                .disable_cleanup(is_kept)
                .tempdir_in(parent.canonicalize()?)
        };
        let directory = create().with_context(|| {
            format!("cannot create a directory in {}; choose another --data-dir", parent.display())
        })?;
        Ok(Self {
            directory,
            is_kept,
            html: arguments.report.clone(),
            json: arguments.json.clone(),
            junit: arguments.junit.clone(),
        })
    }

    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Keeps the directory, with the history and the queues, if the user has asked for it or Rivermark has failed. Returns it if so.
    pub fn keep_evidence(
        &mut self,
        history: &History,
        queues: &[Queue],
        has_failed: bool,
    ) -> Result<Option<PathBuf>> {
        if !self.is_kept && !has_failed {
            return Ok(None);
        }
        self.directory.disable_cleanup(true);
        let path = self.directory().join("history.jsonl");
        let write = || {
            let mut file = BufWriter::new(File::create(&path)?);
            history.write(&mut file).and_then(|()| file.flush())?;
            fs::write(self.directory().join("queues.json"), serde_json::to_vec(queues)?)
        };
        write().with_context(|| format!("cannot write {}", path.display()))?;
        Ok(Some(self.directory().to_owned()))
    }

    /// Otherwise CI would show the report of an earlier run, or none.
    pub fn write_error(&self, error: &anyhow::Error) {
        if let (Some(path), Ok(xml)) = (&self.junit, junit_of_error(&format!("{error:#}"))) {
            // The error itself is about to be printed.
            let _ = fs::write(path, xml);
        }
    }

    /// Returns the line that says where the page is.
    pub fn write(&self, report: &Report) -> Result<String> {
        let write = |path: &PathBuf, text: String| {
            fs::write(path, text).with_context(|| format!("cannot write the report to {}", path.display()))
        };
        if let Some(path) = &self.json {
            write(path, serde_json::to_string_pretty(report)? + "\n")?;
        }
        if let Some(path) = &self.junit {
            write(path, report.junit()?)?;
        }
        let Some(path) = &self.html else { return Ok(String::new()) };
        write(path, report.html()?)?;
        Ok(format!("Report: {}", path.display()))
    }
}

/// Leaves an earlier report as it is, and no empty file behind.
fn ensure_writable(path: &Path) -> std::io::Result<()> {
    if path.exists() {
        return OpenOptions::new().append(true).open(path).map(drop);
    }
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    File::create(path)?;
    fs::remove_file(path)
}
