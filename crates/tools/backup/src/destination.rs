//! The output of a backup. A file gets its name only when it is complete and durable, and only its owner can read it.

pub(crate) mod series;

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use rustix::fs::{AtFlags, CWD, linkat};
use tempfile::{Builder, TempPath};

use crate::bucket::{Object, Upload, is_url};

/// A node on the same disk would otherwise wait for one long sync at the end.
const UNSYNCED_BYTES_MAX: usize = 4 << 20;
const OPEN_FILES: &str = "/proc/self/fd";

pub(crate) struct Destination {
    pub name: String,
    output: Output,
}

enum Output {
    Local(LocalFile),
    Bucket(Upload),
}

struct LocalFile {
    file: File,
    /// `None` for a pipe or a device, which cannot be synced.
    unsynced: Option<usize>,
    pending_name: Option<PendingName>,
}

struct PendingName {
    path: PathBuf,
    replace: bool,
    /// `None` if the file has no name at all, so that a killed process leaves nothing behind.
    temporary: Option<TempPath>,
}

impl Destination {
    /// `-` is standard output, and `s3://…` an object in a bucket.
    pub fn open(path: &Path, replace: bool) -> anyhow::Result<Self> {
        ensure!(
            !rivermark_output::result::is_wanted()
                || !["-", "/dev/stdout"].iter().any(|name| path == Path::new(name)),
            "the backup and its result cannot both go to standard output: specify a file, or leave out --json"
        );
        if path == Path::new("-") {
            ensure!(
                !io::stdout().is_terminal(),
                "standard output is a terminal: pipe it into a program, or specify a file"
            );
            return Self::new(
                "standard output".to_owned(),
                io::stdout().as_fd().try_clone_to_owned()?.into(),
                None,
            );
        }
        let name = path.display().to_string();
        let failed = || format!("cannot write {}", path.display());
        if is_url(path) {
            let upload = Upload::begin(&name, Object::at(path, replace).with_context(failed)?);
            return Ok(Self { output: Output::Bucket(upload.with_context(failed)?), name });
        }
        let existing = path.metadata().ok();
        ensure!(!path.is_dir() && !name.ends_with('/'), "{name} is a directory: specify a file in it");
        if existing.as_ref().is_some_and(|existing| !existing.is_file()) {
            return Self::new(name, File::options().write(true).open(path).with_context(failed)?, None);
        }
        ensure!(replace || existing.is_none(), "{name} exists: choose another name, or add --replace");
        // A symbolic link stays, and the file behind it is replaced.
        let path = path.canonicalize().or_else(|_| std::path::absolute(path)).with_context(failed)?;
        let (file, temporary) = match anonymous_file(directory_of(&path)) {
            Ok(file) => (file, None),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(error).with_context(failed),
            Err(_) => {
                let (file, temporary) =
                    hidden_temporary().tempfile_in(directory_of(&path)).with_context(failed)?.into_parts();
                (file, Some(temporary))
            }
        };
        Self::new(name, file, Some(PendingName { path, replace, temporary }))
    }

    fn new(name: String, file: File, pending_name: Option<PendingName>) -> anyhow::Result<Self> {
        let unsynced = file.metadata()?.is_file().then_some(0);
        Ok(Self { name, output: Output::Local(LocalFile { file, unsynced, pending_name }) })
    }

    /// Whether the backup goes to a file of its own, and so certainly not to standard output.
    pub fn is_named(&self) -> bool {
        !matches!(self.output, Output::Local(LocalFile { pending_name: None, .. }))
    }

    /// Says about how large the backup will be at most.
    pub fn expect(&mut self, bytes: u64) {
        if let Output::Bucket(upload) = &mut self.output {
            upload.expect(bytes);
        }
    }

    pub fn publish(&mut self) -> io::Result<()> {
        match &mut self.output {
            Output::Local(file) => file.publish(),
            Output::Bucket(upload) => upload.complete(),
        }
    }

    fn writer(&mut self) -> &mut dyn Write {
        match &mut self.output {
            Output::Local(file) => file,
            Output::Bucket(upload) => upload,
        }
    }
}

impl Write for Destination {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.writer().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer().flush()
    }
}

impl LocalFile {
    fn publish(&mut self) -> io::Result<()> {
        self.flush()?;
        let Some(PendingName { path, replace, temporary }) = self.pending_name.take() else { return Ok(()) };
        let open_file = format!("{OPEN_FILES}/{}", self.file.as_raw_fd());
        let link = |name: &Path| Ok(linkat(CWD, &open_file, CWD, name, AtFlags::SYMLINK_FOLLOW)?);
        match (temporary, replace) {
            (None, false) => link(&path)?,
            (None, true) => hidden_temporary().make_in(directory_of(&path), link)?.persist(&path)?,
            (Some(temporary), false) => temporary.persist_noclobber(&path)?,
            (Some(temporary), true) => temporary.persist(&path)?,
        }
        File::open(directory_of(&path))?.sync_all()
    }
}

impl Write for LocalFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced >= Some(UNSYNCED_BYTES_MAX) {
            self.flush()?;
        }
        let written = self.file.write(bytes)?;
        self.unsynced = self.unsynced.map(|unsynced| unsynced + written);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        let Some(unsynced) = &mut self.unsynced else { return Ok(()) };
        *unsynced = 0;
        self.file.sync_data()
    }
}

fn directory_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn hidden_temporary() -> Builder<'static, 'static> {
    let mut builder = Builder::new();
    builder.prefix(".unfinished-");
    builder
}

fn anonymous_file(directory: &Path) -> io::Result<File> {
    #[cfg(target_os = "linux")]
    if Path::new(OPEN_FILES).exists() {
        use rustix::fs::{Mode, OFlags, open};
        return Ok(open(
            directory,
            OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC,
            Mode::RUSR | Mode::WUSR,
        )?
        .into());
    }
    directory.metadata().and(Err(io::ErrorKind::Unsupported.into()))
}
