//! Waits out a shortage of file descriptors. It says nothing about a file, so no caller should have to tell it from damage.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::io::Errno;

const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Descriptors belong to the process, so this list does too.
static CACHES: Mutex<Vec<Weak<dyn OpenFileCache>>> = Mutex::new(Vec::new());

/// Keeps files open that it could open again.
pub trait OpenFileCache: Send + Sync {
    fn close_all(&self);
}

/// Has a cache emptied whenever the process runs out of file descriptors.
pub fn register_cache(cache: &Arc<impl OpenFileCache + 'static>) {
    let mut caches = CACHES.lock();
    caches.retain(|cache| cache.strong_count() > 0);
    caches.push(Arc::downgrade(cache) as _);
}

/// Repeats an operation until it gets a descriptor. To the node, a long wait looks like a disk that hangs.
pub(crate) fn with_descriptor<T>(mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let mut is_first = true;
    loop {
        match open() {
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE)) => {}
            opened => return opened,
        }
        let caches: Vec<_> = CACHES.lock().iter().filter_map(Weak::upgrade).collect();
        for cache in &caches {
            cache.close_all();
        }
        if !std::mem::take(&mut is_first) {
            std::thread::sleep(RETRY_PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

    use super::*;

    impl OpenFileCache for AtomicU32 {
        fn close_all(&self) {
            self.fetch_add(1, Relaxed);
        }
    }

    #[test]
    fn only_a_shortage_of_descriptors_is_waited_out() {
        let closed = Arc::new(AtomicU32::new(0));
        register_cache(&closed);
        let mut errors = [Errno::MFILE, Errno::NFILE, Errno::IO].into_iter().map(io::Error::from);
        let error = with_descriptor(|| errors.next().map_or(Ok(()), Err)).unwrap_err();
        assert_eq!((Errno::from_io_error(&error), closed.load(Relaxed)), (Some(Errno::IO), 2));
    }
}
