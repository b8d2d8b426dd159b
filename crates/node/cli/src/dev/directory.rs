//! The data directory of `rivermark dev`. A first start that fails leaves nothing in it, so the next one may have other options.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use rivermark_config::Config;
use serde::{Deserialize, Serialize};

use crate::args::DevArguments;
use crate::secret;

/// The file with the secret of the cluster.
pub const SECRET: &str = "cluster-secret";
const OPTIONS: &str = "dev.toml";
/// The name of the router's directory, configuration and log.
pub const ROUTER: &str = "router";

/// The options of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct ClusterOptions {
    /// Later starts must use the same nodes and port.
    nodes: u16,
    port: u16,
    /// The number that was last given, or else the default. `rivermark cluster reshard` may have changed the cluster's since.
    shards: u32,
    /// Whether no start has had `--shards`.
    #[serde(default)]
    has_default_shards: bool,
}

pub struct DataDirectory {
    pub path: PathBuf,
    /// While this is set, dropping the value removes what the start has created.
    pub is_unused: bool,
    options: ClusterOptions,
    /// The directories that did not exist, the deepest first.
    created: Vec<PathBuf>,
    earlier_names: BTreeSet<String>,
    /// Keeps a second start from taking the files of this one for its own.
    _lock: File,
}

impl DataDirectory {
    pub fn open(arguments: &DevArguments) -> anyhow::Result<Self> {
        let path = std::path::absolute(&arguments.data_dir)?;
        let created = path.ancestors().take_while(|it| !it.exists()).map(Path::to_owned).collect();
        rivermark_fs::create_durably(&rivermark_fs::OsFileSystem, &path)
            .with_context(|| format!("cannot create {}", arguments.data_dir.display()))?;
        let path = path.canonicalize()?;
        let lock = File::open(&path)?;
        let is_running = matches!(lock.try_lock(), Err(TryLockError::WouldBlock));
        let earlier_names = own_names(&path)?;
        let is_unused = !is_running && !earlier_names.iter().any(|name| name.starts_with("node-"));
        let shards = arguments.shards.unwrap_or(Config::default().shards);
        let options = ClusterOptions {
            nodes: arguments.nodes,
            port: arguments.port,
            shards,
            has_default_shards: arguments.shards.is_none(),
        };
        let mut directory = Self { path, is_unused, options, created, earlier_names, _lock: lock };
        directory.record()?;
        Ok(directory)
    }

    /// The number of shards that was last given, or else the default.
    pub fn shards(&self) -> u32 {
        self.options.shards
    }

    /// The number that `--shards` had last.
    pub fn given_shards(&self) -> Option<u32> {
        (!self.options.has_default_shards).then_some(self.options.shards)
    }

    pub fn set_shards(&mut self, shards: u32) -> anyhow::Result<()> {
        self.options = ClusterOptions { shards, has_default_shards: false, ..self.options };
        self.write_options()
    }

    fn write_options(&self) -> anyhow::Result<()> {
        let file = self.path.join(OPTIONS);
        let draft = file.with_extension("new");
        let written = fs::write(&draft, toml_edit::ser::to_string(&self.options)?);
        written
            .and_then(|()| File::open(&draft)?.sync_all())
            .and_then(|()| fs::rename(&draft, &file))
            .with_context(|| format!("cannot write {}", file.display()))
    }

    fn record(&mut self) -> anyhow::Result<()> {
        let file = self.path.join(OPTIONS);
        if !file.exists() {
            // A cluster that began without a secret stays without one, because nodes that were added since do not know any.
            secret::make(&self.path.join(SECRET))?;
        }
        if self.is_unused || !file.exists() {
            return self.write_options();
        }
        let unreadable = || format!("cannot read {}", file.display());
        let found: ClusterOptions =
            toml_edit::de::from_str(&fs::read_to_string(&file).with_context(unreadable)?)
                .with_context(unreadable)?;
        ensure!(
            (found.nodes, found.port) == (self.options.nodes, self.options.port),
            "{} contains a cluster created with --nodes {} --port {}: use the same options, or choose another --data-dir",
            self.path.display(),
            found.nodes,
            found.port
        );
        self.options = found;
        Ok(())
    }
}

impl Drop for DataDirectory {
    fn drop(&mut self) {
        if !self.is_unused {
            return;
        }
        // The error of the start matters more than one of these.
        for name in own_names(&self.path).unwrap_or_default().difference(&self.earlier_names) {
            let path = self.path.join(name);
            let _ = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
        }
        for directory in &self.created {
            let _ = fs::remove_dir(directory);
        }
    }
}

/// The names in the directory that `rivermark dev` uses.
fn own_names(path: &Path) -> std::io::Result<BTreeSet<String>> {
    let names = fs::read_dir(path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<std::io::Result<BTreeSet<_>>>()?;
    let is_of_router = |name: &str| name.split('.').next() == Some(ROUTER);
    names.retain(|name| {
        name.starts_with("node-") || is_of_router(name) || [SECRET, OPTIONS, "tls"].contains(&name.as_str())
    });
    Ok(names)
}
