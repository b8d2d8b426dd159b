//! Parsers for values and files that users write. Settings, flags and variables share one parser for each kind, so that
//! a text means the same everywhere. Each module stands alone. Start at [`ConnectionArguments`], the flags that all
//! subcommands share.
//!
//! Times and sizes are parsed in `rivermark-types`, because the replicated machines need them too.

mod address;
mod connection;

pub mod fields;
pub mod list;
pub mod password;
pub mod path;
pub mod pem;
pub mod text_file;

pub use address::HttpAddress;
pub use connection::{ADDRESS_VARIABLE, CONFIG_VARIABLE, CONTEXT_VARIABLE, ConnectionArguments, TlsFiles};

pub use rivermark_types::duration;
