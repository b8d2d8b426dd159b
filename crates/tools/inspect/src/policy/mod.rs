//! Policies and dead letters as the console, the JSON routes and the command line show and change them. Start at
//! [`PolicyOption`], which has a row for each option.

mod change;
mod letters;
mod option;
mod removal;
mod report;
pub(crate) mod trial;
mod value;

pub use change::{
    Creation, LetterAction, PolicyChange, PolicyChangeResult, REDRIVE_COUNT_DEFAULT, REDRIVE_COUNT_MAX,
};
pub use letters::{DeadLetter, DeadLetters, DeadLettersRequest, LETTERS_MAX};
pub use option::{Options, PolicyOption};
pub use removal::{Removal, RemovalRequest};
pub use report::{DefaultPolicies, DefaultPolicyRow, GroupPolicyRow, KeyQueue, PolicyReport, PolicyTarget};
pub use trial::{TrialRequest, TrialWarning};
pub use value::{Value, parse_pause};
