//! The wall clock of the machine on which a command runs.

use std::time::SystemTime;

use rivermark_types::UnixMillis;

pub(crate) fn now() -> UnixMillis {
    UnixMillis::new(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64)
}
