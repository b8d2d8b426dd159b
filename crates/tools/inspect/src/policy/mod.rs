//! Policies and dead letters as the console, the JSON routes and the command line show and change them. Start at
//! [`PolicyOption`], which has a row for each option.

mod change;
mod dead_letters;
mod option;
mod removal;
mod report;
pub(crate) mod trial;
mod value;

pub use change::{
    Creation, DeadLetterAction, PolicyChange, PolicyChangeResult, REDRIVE_COUNT_DEFAULT, REDRIVE_COUNT_MAX,
};
pub use dead_letters::{DEAD_LETTERS_MAX, DeadLetter, DeadLetters, DeadLettersRequest};
pub use option::{Options, PolicyOption};
pub use removal::{Removal, RemovalRequest};
pub use report::{DefaultPolicies, DefaultPolicyRow, GroupPolicyRow, KeyQueue, PolicyReport, PolicyTarget};
pub use trial::{TrialRequest, TrialWarning};
pub use value::{Value, parse_pause};
