//! `rivermark context`: named addresses and credentials, so that commands need no connection flags.

use std::collections::BTreeMap;
use std::io::{ErrorKind, IsTerminal, Write, stdin};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::Subcommand;
use rivermark_input::{
    ADDRESS_VARIABLE, CONFIG_VARIABLE, CONTEXT_VARIABLE, ConnectionArguments, TlsFiles, path, text_file,
};
use rivermark_output::{printable, say};
use serde::{Deserialize, Serialize};

use crate::table::{ReportFormat, Table};

pub const EXAMPLES: &str = "\
Examples:
  rivermark context set prod --address a:8379,b:8379,c:8379 --user ann --save-password
  rivermark groups --context prod
  rivermark context use prod    # for all later commands

Contexts are in ~/.config/rivermark/contexts.toml. The current one does not apply if --address, --config, \
RIVERMARK_ADDRESS or RIVERMARK_CONFIG names a node.";

#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// Save the given connection flags under a name; those that you leave out keep their values
    Set {
        /// Name of the context
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        name: String,
        /// Store the password from RIVERMARK_PASSWORD or a prompt, in a file that only you can read
        #[arg(long, conflicts_with = "password_file")]
        save_password: bool,
        #[command(flatten)]
        connection: Box<ConnectionArguments>,
    },
    /// Make a context the current one; without a name, none is
    Use {
        /// Name of the context
        name: Option<String>,
    },
    /// List the contexts, without their passwords
    List {
        /// How to print them
        #[arg(long, value_enum, default_value = "table")]
        format: ReportFormat,
    },
    /// Forget a context
    Remove {
        /// Name of the context
        name: String,
    },
}

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Contexts {
    current: Option<String>,
    #[serde(default)]
    contexts: BTreeMap<String, Context>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Context {
    address: Option<String>,
    config: Option<PathBuf>,
    user: Option<String>,
    password: Option<String>,
    password_file: Option<PathBuf>,
    cacert: Option<PathBuf>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
}

/// Completes the flags from the context that applies, if any.
///
/// # Errors
/// The context does not exist, or the file is invalid.
pub fn resolve(given: &ConnectionArguments) -> anyhow::Result<ConnectionArguments> {
    Ok(selected(given)?.map_or_else(
        || given.clone(),
        |(name, context)| ConnectionArguments { context: Some(name), ..context.under(given) },
    ))
}

/// # Errors
/// The errors of [`resolve`].
pub fn applies() -> anyhow::Result<bool> {
    Ok(selected(&ConnectionArguments::default())?.is_some())
}

/// A context's credentials never go to another address, unless both are asked for.
fn selected(given: &ConnectionArguments) -> anyhow::Result<Option<(String, Context)>> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let has_flag = given.address.is_some() || given.config.is_some();
    let name = given.context.clone().or_else(|| variable(CONTEXT_VARIABLE).filter(|_| !has_flag));
    let has_variable = variable(ADDRESS_VARIABLE).or_else(|| variable(CONFIG_VARIABLE)).is_some();
    // Services often have no home directory, or may not look into it.
    if name.is_none() && (has_flag || has_variable || !file().is_ok_and(|file| file.exists())) {
        return Ok(None);
    }
    let all = Contexts::read()?;
    let Some(name) = name.or_else(|| all.current.clone()) else { return Ok(None) };
    let context = all.get(&name)?.clone();
    context
        .with_paths(|file| path::expand(file).map_err(anyhow::Error::msg))
        .map(|context| Some((name, context)))
}

impl Context {
    /// Flags win. Another user does not get the context's password.
    fn under(self, given: &ConnectionArguments) -> ConnectionArguments {
        let is_own_login = given.password_file.is_none() && (given.user.is_none() || given.user == self.user);
        let TlsFiles { cacert, cert, key } = given.tls.clone().unwrap_or_default();
        let tls =
            TlsFiles { cacert: cacert.or(self.cacert), cert: cert.or(self.cert), key: key.or(self.key) };
        ConnectionArguments {
            address: given.address.clone().or(self.address),
            context: given.context.clone(),
            config: given.config.clone().or(self.config),
            user: given.user.clone().or(self.user),
            password_file: given.password_file.clone().or(self.password_file.filter(|_| is_own_login)),
            password: self.password.filter(|_| is_own_login),
            tls: (tls.cacert.is_some() || tls.cert.is_some()).then_some(tls),
        }
    }

    fn of(connection: ConnectionArguments) -> Self {
        let ConnectionArguments { address, config, user, password_file, password, tls, .. } = connection;
        let TlsFiles { cacert, cert, key } = tls.unwrap_or_default();
        Self { address, config, user, password, password_file, cacert, cert, key }
    }

    fn with_paths(mut self, change: impl Fn(PathBuf) -> anyhow::Result<PathBuf>) -> anyhow::Result<Self> {
        for file in
            [&mut self.config, &mut self.password_file, &mut self.cacert, &mut self.cert, &mut self.key]
        {
            *file = file.take().map(&change).transpose()?;
        }
        Ok(self)
    }
}

fn file() -> anyhow::Result<PathBuf> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let directory = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
    Ok(directory.context("contexts need HOME or XDG_CONFIG_HOME")?.join("rivermark/contexts.toml"))
}

impl Contexts {
    fn read() -> anyhow::Result<Self> {
        let file = file()?;
        let text = match text_file::read(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            text => text.with_context(|| format!("cannot read {}", file.display()))?,
        };
        // The error itself would show the line, which may have a password.
        let all: Self = toml_edit::de::from_str(&text).map_err(|error| {
            let line = error.span().map_or(1, |span| text[..span.start].matches('\n').count() + 1);
            let reason = if error.message().starts_with("invalid type") {
                "the value must be text in quotes"
            } else {
                error.message()
            };
            anyhow!("{}, line {line}: {reason}", file.display())
        })?;
        match all.contexts.iter().find(|(_, context)| context.address.is_none() && context.config.is_none()) {
            Some((name, _)) => bail!("{}: the context `{name}` has no address", file.display()),
            None => Ok(all),
        }
    }

    fn write(&self, file: &Path) -> anyhow::Result<()> {
        std::fs::create_dir_all(file.parent().expect("it is in a directory"))?;
        // The file may be a link into a repository of dotfiles.
        let file = file.canonicalize().unwrap_or_else(|_| file.to_owned());
        let temporary = file.with_extension(std::process::id().to_string());
        let mut new =
            std::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        new.write_all(toml_edit::ser::to_string_pretty(self)?.as_bytes())?;
        new.sync_all()?;
        Ok(std::fs::rename(temporary, file)?)
    }

    fn get(&self, name: &str) -> anyhow::Result<&Context> {
        self.contexts
            .get(name)
            .ok_or_else(|| anyhow!("there is no context `{name}`: see `rivermark context list`"))
    }

    fn print(&self, format: ReportFormat) {
        let rows = self.contexts.iter().map(|(name, context)| {
            let address =
                context.address.clone().or_else(|| Some(context.config.as_ref()?.display().to_string()));
            (
                name,
                self.current.as_ref() == Some(name),
                address.unwrap_or_default(),
                context.user.as_deref().unwrap_or("default"),
            )
        });
        if format == ReportFormat::Json {
            let rows = rows.map(|(name, is_current, address, user)| {
                serde_json::json!({"name": name, "is_current": is_current, "address": address, "user": user})
            });
            return say!("{}", serde_json::Value::from_iter(rows));
        }
        let rows = rows.map(|(name, is_current, address, user)| {
            [name.as_str(), if is_current { "*" } else { "" }, &address, user]
                .map(|cell| printable(cell.as_bytes()))
        });
        say!("{}", Table::new(["NAME", "CURRENT", "ADDRESS", "USER"], 4, rows).for_stdout());
    }
}

/// # Errors
/// An argument is invalid, or the file cannot be read or written.
pub fn run(command: &ContextCommand) -> anyhow::Result<()> {
    let mut all = Contexts::read()?;
    match command {
        ContextCommand::List { format } => {
            all.print(*format);
            return Ok(());
        }
        ContextCommand::Set { name, save_password, connection } => {
            let base = connection.context.as_ref().map(|other| all.get(other)).transpose()?;
            let mut merged = base.or(all.contexts.get(name)).cloned().unwrap_or_default().under(connection);
            ensure!(
                merged.address.is_some() || merged.config.is_some(),
                "a context needs --address or --config"
            );
            merged.given_addresses().map_err(anyhow::Error::msg)?;
            if *save_password {
                merged.password = Some(password_to_save()?);
                merged.password_file = None;
            }
            let absolute = |file| Ok(std::path::absolute(path::expand(file).map_err(anyhow::Error::msg)?)?);
            all.contexts.insert(name.clone(), Context::of(merged).with_paths(absolute)?);
        }
        ContextCommand::Use { name } => {
            name.as_ref().map(|name| all.get(name)).transpose()?;
            all.current.clone_from(name);
        }
        ContextCommand::Remove { name } => {
            all.get(name)?;
            all.contexts.remove(name);
            all.current.take_if(|current| current == name);
        }
    }
    let file = file()?;
    all.write(&file).with_context(|| format!("cannot write {}", file.display()))?;
    all.print(ReportFormat::Table);
    Ok(())
}

fn password_to_save() -> anyhow::Result<String> {
    match std::env::var("RIVERMARK_PASSWORD").ok().filter(|password| !password.is_empty()) {
        Some(password) => Ok(password),
        None if stdin().is_terminal() => Ok(rpassword::prompt_password("Password: ")?),
        None => bail!("--save-password needs RIVERMARK_PASSWORD or a terminal"),
    }
}
