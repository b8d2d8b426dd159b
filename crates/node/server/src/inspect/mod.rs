//! The survey on a running node: [`Walks`] keeps a table of each replica, the [`Responder`] answers questions from
//! these replicas, and an [`Inquiry`] asks the right nodes and joins their answers.

mod cluster_query;
mod logs;
mod responder;
mod scanner;

pub use cluster_query::Inquiry;
pub use responder::Responder;
pub use scanner::Walks;
