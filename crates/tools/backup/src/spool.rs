//! Temporary storage for what is too large for memory.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use rivermark_output::say_err;

/// A spool gets a file only beyond this size, so that small backups need no temporary directory.
const MEMORY_BYTES_MAX: usize = 1 << 20;

/// Bytes that are only appended to. Its file has no name.
#[derive(Default)]
pub(crate) struct Spool {
    file: Option<File>,
    file_bytes: u64,
    /// What follows the contents of the file.
    rest: Vec<u8>,
    is_without_file: bool,
}

impl Spool {
    /// Returns the offset of the bytes.
    pub fn append(&mut self, bytes: &[u8]) -> u64 {
        let offset = self.file_bytes + self.rest.len() as u64;
        self.rest.extend_from_slice(bytes);
        if self.rest.len() >= MEMORY_BYTES_MAX
            && !self.is_without_file
            && let Err(error) = self.flush()
        {
            // A backup in a container without a writable directory is better than none.
            self.is_without_file = true;
            say_err!(
                "warning: cannot write a temporary file in {}: {error}. Its contents stay in memory: set TMPDIR to avoid that",
                std::env::temp_dir().display()
            );
        }
        offset
    }

    /// Reads what one call of [`Self::append`] has added.
    pub fn read(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        match &self.file {
            Some(file) if offset < self.file_bytes => {
                let mut bytes = vec![0; length];
                file.read_exact_at(&mut bytes, offset).map(|()| bytes)
            }
            _ => Ok(self.rest[(offset - self.file_bytes) as usize..][..length].to_vec()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none
                .insert(tempfile::tempfile().or_else(|error| tempfile::tempfile_in(".").map_err(|_| error))?),
        };
        file.write_all_at(&self.rest, self.file_bytes)?;
        self.file_bytes += self.rest.len() as u64;
        self.rest.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spool_returns_what_was_appended_with_or_without_a_file() {
        for is_without_file in [false, true] {
            let mut spool = Spool { is_without_file, ..Spool::default() };
            let parts: Vec<_> = (0..30).map(|byte| vec![byte; 100_000]).collect();
            let offsets: Vec<_> = parts.iter().map(|part| spool.append(part)).collect();
            assert_eq!(spool.rest.len() > MEMORY_BYTES_MAX, is_without_file);
            for (part, offset) in parts.iter().zip(offsets) {
                assert!(spool.read(offset, part.len()).expect("readable") == *part);
            }
        }
    }
}
