//! Callbacks for durable operations.

use std::fmt;

use tokio::sync::oneshot;

use crate::error::LogFailed;

type DurableCallback = Box<dyn FnOnce(Result<(), LogFailed>) + Send>;

/// Called once an operation is durable, or with an error if it never will be. It runs on the writer's thread,
/// so it must be brief.
#[derive(Default)]
pub struct OnDurable(Option<DurableCallback>);

impl OnDurable {
    pub fn ignore() -> Self {
        Self(None)
    }

    pub fn call(callback: impl FnOnce(Result<(), LogFailed>) + Send + 'static) -> Self {
        Self(Some(Box::new(callback)))
    }

    /// Returns a callback and a future that yields its result, or [`LogFailed::Closed`] if the callback is dropped.
    pub fn awaited() -> (Self, impl Future<Output = Result<(), LogFailed>> + Send) {
        let (sender, outcome) = oneshot::channel();
        // The future may have been dropped in the meantime.
        let on_durable = Self::call(move |result| drop(sender.send(result)));
        (on_durable, async { outcome.await.unwrap_or(Err(LogFailed::Closed)) })
    }

    pub(crate) fn fire(self, result: Result<(), LogFailed>) {
        if let Some(callback) = self.0 {
            callback(result);
        }
    }
}

impl fmt::Debug for OnDurable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "OnDurable(call)" } else { "OnDurable(ignore)" })
    }
}
