//! Chooses the next step in a change of membership. `Replica::reconcile_placement` takes it.

pub(crate) mod lag_tracker;
pub(crate) mod members;
