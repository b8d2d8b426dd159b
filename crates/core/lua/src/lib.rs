//! A sandboxed Lua interpreter with the libraries that Redis gives its scripts. Start reading at [`Interpreter::run`].
//!
//! A script reaches the world only through its [`Host`]. `sandbox.lua` builds the globals that it sees. The interpreter is Luau,
//! for the reasons in docs/decisions/0044-the-leader-runs-scripts.md.

mod header;
mod interpreter;
mod json;
mod limits;
mod msgpack;
mod number;
mod replies;
#[cfg(test)]
mod tests;
mod timer;
mod varargs;

pub use crate::header::{library_name, script_flags};
pub use crate::interpreter::{Aborted, Host, Interpreter, Invocation};
pub use crate::limits::{Allowance, Clock, Clocks, THREAD_STACK_BYTES, with_stack};
pub use crate::timer::Timer;
