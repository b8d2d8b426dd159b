//! The two verdicts: on Rivermark, by the oracle, and on the program. Both are functions of the recording and of the final
//! state, which `final_state` reads.

mod broker;
mod coverage;
pub mod final_state;
mod fixes;
mod idempotence;
mod payloads;
mod program;
pub mod recovery;
mod stalls;
mod values;

pub use broker::{BrokerVerdict, check_broker};
pub use fixes::fail_over;
pub use program::{
    Finding, ProgramRun, account_notes, check_program, moment, not_checked, stranded_elements,
};
pub use stalls::{Impact, impacts};
