//! One file for all shards, which is overwritten in a circle, so that a sync has no metadata to write.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, mpsc};

use anyhow::Result;
use rustix::event::{EventfdFlags, eventfd};

const FILE_BYTES: usize = 64 << 20;
const ZEROED_BYTES: usize = 64 << 10;

/// Log entries to write: their bytes, and the shard and index of each.
#[derive(Default)]
pub struct Group {
    pub bytes: Vec<u8>,
    pub entries: Vec<(usize, usize)>,
}

pub struct Log {
    write: Box<dyn FnMut(Group) + Send>,
    synced: mpsc::Receiver<Group>,
    bell: Arc<File>,
}

impl Log {
    pub fn create(path: &Path, is_inline: bool) -> Result<Self> {
        let (mut file, mut offset) = (File::create(path)?, 0);
        (0..FILE_BYTES / ZEROED_BYTES).try_for_each(|_| file.write_all(&[0; ZEROED_BYTES]))?;
        file.sync_all()?;
        let (done, synced) = mpsc::channel();
        let mut sync = move |group: Group| {
            file.write_all_at(&group.bytes, offset as u64)
                .and_then(|()| file.sync_data())
                .expect("the disk works");
            offset = (offset + group.bytes.len()) % FILE_BYTES;
            done.send(group).expect("the node runs");
        };
        let bell = Arc::new(File::from(eventfd(0, EventfdFlags::empty())?));
        if is_inline {
            return Ok(Self { write: Box::new(sync), synced, bell });
        }
        let (queue, queued) = mpsc::channel::<Group>();
        let mut ringer = Arc::clone(&bell);
        std::thread::spawn(move || {
            for mut group in &queued {
                for more in queued.try_iter() {
                    group.bytes.extend(more.bytes);
                    group.entries.extend(more.entries);
                }
                sync(group);
                ringer.write_all(&1_u64.to_ne_bytes()).expect("the counter has room");
            }
        });
        Ok(Self { write: Box::new(move |group| queue.send(group).expect("the writer runs")), synced, bell })
    }

    /// Is written to when another thread has synced something.
    pub fn bell(&self) -> &File {
        &self.bell
    }

    pub fn write(&mut self, group: Group) {
        (self.write)(group);
    }

    pub fn take_synced(&self) -> impl Iterator<Item = (usize, usize)> {
        self.synced.try_iter().flat_map(|group| group.entries)
    }
}
