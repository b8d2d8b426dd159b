//! Whether a command needs slices, as far as this replica can tell.

use rivermark_commands::{Command, NoBlobs};
use rivermark_types::limits::LIGHT_STEPS_MAX;

use super::Machine;
use crate::commands;

impl Machine {
    /// Whether a command by itself would take more than [`LIGHT_STEPS_MAX`] steps, and may be sliced. FULL-ERROR must see an XADD
    /// together with its trim.
    pub fn is_heavy(&self, command: &Command) -> bool {
        commands::steps(&self.view(self.last_stamp, &NoBlobs), command) > LIGHT_STEPS_MAX
            && !command.keys().any(|key| self.keyspace.get(key).is_some_and(|stream| stream.has_full_error()))
    }
}
