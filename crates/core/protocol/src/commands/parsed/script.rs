//! The requests of the group scripting.

use bytes::Bytes;
use rivermark_commands::script::Script;
use rivermark_types::StreamKey;

/// EVAL, EVALSHA, FCALL and their read-only forms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptRequest {
    pub code: Code,
    pub keys: Vec<StreamKey>,
    pub arguments: Vec<Bytes>,
    pub is_read_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Code {
    Source(Script),
    /// In lower case.
    Hash(Bytes),
    Function(Bytes),
}

/// The subcommands of SCRIPT and FUNCTION.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScriptCommand {
    Load(Script),
    /// The hashes are in lower case.
    Exists(Vec<Bytes>),
    Flush,
    Kill,
    LoadLibrary {
        source: Bytes,
        replaces: bool,
    },
    DeleteLibrary(Bytes),
    FlushLibraries,
    ListLibraries {
        pattern: Option<Bytes>,
        with_code: bool,
    },
    DumpLibraries,
    RestoreLibraries {
        payload: Bytes,
        flushes: bool,
        replaces: bool,
    },
    Statistics,
}
