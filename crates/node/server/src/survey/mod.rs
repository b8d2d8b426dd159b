//! The survey on a running node: [`Walks`] keeps a table of each replica, the [`Responder`] answers questions from
//! these replicas, and an [`Inquiry`] asks the right nodes and joins their answers.

mod inquiry;
mod logs;
mod responder;
mod walks;

pub use inquiry::Inquiry;
pub use responder::Responder;
pub use walks::Walks;
