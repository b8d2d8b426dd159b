//! The flags by which every subcommand finds a node.

use std::ffi::OsStr;
use std::path::PathBuf;

use clap::Args;

pub const ADDRESS_VARIABLE: &str = "RIVERMARK_ADDRESS";
pub const CONFIG_VARIABLE: &str = "RIVERMARK_CONFIG";
pub const CONTEXT_VARIABLE: &str = "RIVERMARK_CONTEXT";

/// clap does not read the variables: `--config` must win over `RIVERMARK_ADDRESS`. Nor does it parse the address, because its
/// error would show a password in a URL.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Connection", about = None, long_about = None)]
pub struct ConnectionArguments {
    /// HTTP address or URL of a node, or of several with commas between them; https:// enables TLS [env: RIVERMARK_ADDRESS] [default: 127.0.0.1:8379]
    #[arg(long, value_name = "HOST:PORT")]
    pub address: Option<String>,
    /// Saved addresses and credentials: see `rivermark context` [env: RIVERMARK_CONTEXT]
    #[arg(long, value_name = "NAME")]
    pub context: Option<String>,
    /// Configuration file of a node, for its address, certificates and secret [env: RIVERMARK_CONFIG]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// User to log in as. The password comes from --password-file, RIVERMARK_PASSWORD, RIVERMARK_PASSWORD_FILE or a prompt
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// File whose first line is the password
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// From a context.
    #[arg(skip)]
    pub password: Option<String>,
    #[command(flatten)]
    pub tls: Option<TlsFiles>,
}

#[derive(Clone, Debug, Default, Args)]
pub struct TlsFiles {
    /// Use TLS, and trust this certificate authority instead of those of the system
    #[arg(long, value_name = "FILE")]
    pub cacert: Option<PathBuf>,
    /// Client certificate to present to a node that requires one
    #[arg(long, value_name = "FILE", requires = "key")]
    pub cert: Option<PathBuf>,
    /// Private key of that certificate
    #[arg(long, value_name = "FILE", requires = "cert")]
    pub key: Option<PathBuf>,
}

impl ConnectionArguments {
    /// The options that were given, for a command that is printed as advice.
    pub fn options(&self) -> impl Iterator<Item = (&'static str, &OsStr)> {
        let tls = self.tls.as_ref();
        let texts = [("--address", &self.address), ("--context", &self.context), ("--user", &self.user)];
        let paths = [
            ("--config", self.config.as_ref()),
            ("--password-file", self.password_file.as_ref()),
            ("--cacert", tls.and_then(|tls| tls.cacert.as_ref())),
            ("--cert", tls.and_then(|tls| tls.cert.as_ref())),
            ("--key", tls.and_then(|tls| tls.key.as_ref())),
        ];
        let texts = texts.into_iter().filter_map(|(name, text)| Some((name, OsStr::new(text.as_ref()?))));
        texts.chain(paths.into_iter().filter_map(|(name, path)| Some((name, path?.as_os_str()))))
    }

    /// The addresses from the flag or the environment. Empty if that is left to the configuration file or the default.
    ///
    /// # Errors
    /// An address is invalid. The message names its source.
    pub fn given_addresses(&self) -> Result<Vec<crate::HttpAddress>, String> {
        let given = match (&self.address, &self.config) {
            (Some(address), _) => Some(("--address", address.clone())),
            (None, Some(_)) => None,
            (None, None) => {
                variable(ADDRESS_VARIABLE).map(|text| (ADDRESS_VARIABLE, text.display().to_string()))
            }
        };
        let Some((source, text)) = given else { return Ok(Vec::new()) };
        // A password may contain commas, and a part of it must not appear in an error.
        let addresses = text.trim_end_matches([',', ' ']).split(|c| c == ',' && !text.contains('@'));
        addresses.map(|address| address.parse().map_err(|error| format!("{source}: {error}"))).collect()
    }

    /// The configuration file from the flag or the environment.
    ///
    /// # Errors
    /// The errors of [`crate::path::expand`].
    pub fn config_file(&self) -> Result<Option<PathBuf>, String> {
        match &self.config {
            Some(file) => Ok(Some(file.clone())),
            None => variable(CONFIG_VARIABLE).map(|file| crate::path::expand(file.into())).transpose(),
        }
    }
}

fn variable(name: &str) -> Option<std::ffi::OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}
