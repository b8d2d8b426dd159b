//! Counts the images of machines that are being written to a snapshot or a backup, or compared.
//!
//! An image shares its memory with the machine, and keeps alive whatever is overwritten or deleted meanwhile. Once a node cannot
//! afford more of that, its replicas wait for their images before they apply anything, and its backups give up theirs.

use std::sync::Arc;

use tokio::sync::watch;

#[derive(Clone, Copy, Debug, Default)]
struct State {
    held: usize,
    is_over_limit: bool,
}

/// The images of a node, or of one replica. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct Images(Arc<watch::Sender<State>>);

/// Counts as an image until it is dropped.
#[derive(Debug)]
pub struct HeldImage(Images);

impl Images {
    pub fn hold(&self) -> HeldImage {
        self.0.send_modify(|state| state.held += 1);
        HeldImage(self.clone())
    }

    pub fn any(&self) -> bool {
        self.0.borrow().held > 0
    }

    pub fn set_over_limit(&self, is_over_limit: bool) {
        self.0.send_if_modified(|state| {
            std::mem::replace(&mut state.is_over_limit, is_over_limit) != is_over_limit
        });
    }

    pub fn is_over_limit(&self) -> bool {
        self.0.borrow().is_over_limit
    }

    pub async fn over_limit(&self) {
        self.wait_until(|state| state.is_over_limit).await;
    }

    pub(crate) async fn within_limit(&self) {
        self.wait_until(|state| !state.is_over_limit).await;
    }

    pub(crate) async fn all_released(&self) {
        self.wait_until(|state| state.held == 0).await;
    }

    async fn wait_until(&self, holds: fn(&State) -> bool) {
        // This cannot fail, because `self` has the sender.
        let _ = self.0.subscribe().wait_for(holds).await;
    }
}

impl Drop for HeldImage {
    fn drop(&mut self) {
        self.0.0.send_modify(|state| state.held -= 1);
    }
}
