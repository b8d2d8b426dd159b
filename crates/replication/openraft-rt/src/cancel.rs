//! Cancels a future from outside.

use std::marker::PhantomData;

use futures_util::future::{AbortHandle, Abortable};

/// Cancels its future when it is dropped.
pub struct CancelHandle<R> {
    abort: AbortHandle,
    runtime: PhantomData<fn() -> R>,
}

impl<R> CancelHandle<R> {
    pub(crate) fn wrap<F>(future: F) -> (Self, Abortable<F>) {
        let (abort, registration) = AbortHandle::new_pair();
        (Self { abort, runtime: PhantomData }, Abortable::new(future, registration))
    }

    pub fn cancel(&self) {
        self.abort.abort();
    }
}

impl<R> Drop for CancelHandle<R> {
    fn drop(&mut self) {
        self.cancel();
    }
}
