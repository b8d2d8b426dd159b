//! The consistency checker: histories, a reference model of the broker, and one check per invariant. Start reading at
//! [`checker::check`].
//!
//! A test drives a cluster, records what each client sent and received ([`history`]), reads the state at the
//! end ([`observation`]), and asks [`checker::check`] whether the promises were kept. Simulation and chaos
//! tests share this crate, so that "correct" has one definition. `docs/programming/guarantees.md` lists the promises, and
//! `docs/contributing/oracle.md` says how each check decides.
//!
//! A reported violation is certain: no order of the recorded operations explains what was seen. The reverse
//! does not hold, but a check reports what it could not decide ([`checker::Report::undecided`]).
//!
//! The crate knows nothing of Raft, RESP or the server.

mod account;
pub mod builder;
mod call;
mod chain;
mod checker;
mod evidence;
pub mod history;
mod id_text;
mod invariants;
pub mod key_order;
mod linearizable;
pub mod model;
pub mod observation;
pub mod operation;
pub mod queues;
mod removals;
mod violation;

pub use account::Account;
pub use call::{Call, End};
pub use checker::{Report, Verdict, check, check_except};
pub use evidence::{DeliveryKind, DeliveryRecord, Evidence, GroupEvidence, Sighting, StreamEvidence};
pub use history::{Event, EventKind, History, HistoryError};
pub use observation::Observation;
pub use operation::{Operation, Reply};
pub use violation::{Findings, Invariant, Violation};
