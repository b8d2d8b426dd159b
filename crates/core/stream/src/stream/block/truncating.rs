//! Removes tombstones from the end of a block, so that ids stay in order when XSETID sets the last id back.

use rivermark_types::EntryId;

use super::Block;

impl Block {
    /// Removes the entries after `id`, which must all be deleted. As in Redis, they still count towards the node's bytes.
    pub fn truncate_after(&mut self, id: EntryId) {
        let (mut cursor, mut kept, mut end, mut last) = (self.all(), 0, 0, self.first);
        while let Some(entry) = cursor.next().filter(|entry| entry.id <= id) {
            (kept, end, last) = (kept + 1, self.packed.len() - cursor.rest.len(), entry.id);
        }
        self.packed_mut().truncate(end);
        (self.last, self.deleted) = (last, kept - self.live);
    }
}
