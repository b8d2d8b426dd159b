//! Whether a command needs slices, as far as this replica can tell.

use rivermark_commands::{Command, NoBlobs};
use rivermark_types::limits::LIGHT_STEPS_MAX;

use super::Machine;
use crate::stream::Stream;
use crate::{commands, cost};

impl Machine {
    /// Whether a command by itself would take more than [`LIGHT_STEPS_MAX`] steps, and may be sliced. FULL-ERROR must see an XADD
    /// together with its trim.
    pub fn is_heavy(&self, command: &Command) -> bool {
        commands::steps(&self.view(self.last_stamp, &NoBlobs), command) > LIGHT_STEPS_MAX
            && !command.keys().any(|key| self.keyspace.get(key).is_some_and(|stream| stream.has_full_error()))
    }

    /// False if [`Self::trims_many_jobs`] is false for every command.
    pub fn may_have_policies(&self) -> bool {
        self.keyspace.may_have_policies()
    }

    /// Whether it is a trim with KEEPREF that needs slices. With FULL-ERROR, an XADD trims no unfinished job.
    pub fn trims_many_jobs(&self, command: &Command) -> bool {
        let Some((key, trim)) = command.keepref_trim() else { return false };
        cost::trims_many_jobs(&self.view(self.last_stamp, &NoBlobs), key, trim)
            && !(matches!(command, Command::XAdd(_))
                && self.keyspace.get(key).is_some_and(Stream::has_full_error))
    }
}
