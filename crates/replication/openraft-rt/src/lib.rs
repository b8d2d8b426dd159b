//! Stand-in for `openraft-rt` and `openraft-rt-tokio` 0.10.2, which cargo cannot resolve where Rivermark is built.
//!
//! It declares the runtime traits under the paths that openraft imports, and implements them with tokio. It has only what
//! openraft calls. `docs/decisions/0002-openraft.md` says how to replace it with the originals.
//! Start at [`TokioRuntime`].

mod cancel;
pub mod instant;
pub mod mpsc;
pub mod mutex;
pub mod oneshot;
mod runtime;
mod select;
mod tokio_runtime;
pub mod watch;

use std::any::Any;
use std::pin::Pin;

pub use cancel::CancelHandle;
pub use instant::Instant;
pub use mpsc::{Mpsc, MpscReceiver, MpscSender, MpscWeakSender, SendError, TryRecvError};
pub use mutex::Mutex;
pub use oneshot::{Oneshot, OneshotSender};
pub use runtime::AsyncRuntime;
pub use select::{Select2, Select3, Select4};
pub use tokio_runtime::TokioRuntime;
pub use watch::{RecvError, Watch, WatchReceiver, WatchSender};

/// openraft re-exports this name, and does not use it.
pub mod testing {
    pub struct Suite;
}

/// Rivermark's runtime is multi-threaded, so this is always `Send`.
pub trait OptionalSend: Send {}
impl<T: Send + ?Sized> OptionalSend for T {}

/// Rivermark's runtime is multi-threaded, so this is always `Sync`.
pub trait OptionalSync: Sync {}
impl<T: Sync + ?Sized> OptionalSync for T {}

pub type BoxAny = Box<dyn Any + Send>;
pub type BoxFuture<'a, T = ()> = futures_util::future::BoxFuture<'a, T>;
pub type BoxIterator<'a, T> = Box<dyn Iterator<Item = T> + Send + 'a>;
pub type BoxStream<'a, T> = Pin<Box<dyn futures_util::Stream<Item = T> + Send + 'a>>;
pub type BoxOnce<'a, A, T = ()> = Box<dyn FnOnce(&A) -> T + Send + 'a>;
pub type BoxAsyncOnceMut<'a, A, T = ()> = Box<dyn FnOnce(&mut A) -> BoxFuture<'_, T> + Send + 'a>;
pub type BoxMaybeAsyncOnceMut<'a, A, T = ()> =
    Box<dyn FnOnce(&mut A) -> Option<BoxFuture<'_, T>> + Send + 'a>;
