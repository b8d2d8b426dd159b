//! A change that has not happened yet.

use rivermark_inspect::clients::ClientRef;
use rivermark_inspect::policy::PolicyChange;
use rivermark_inspect::{Failure, Gap, Id, Parameters, Text};

use crate::backend::Operation;
use crate::context::Target;
use crate::html::{Block, Input};

pub struct Plan {
    /// `None` for a change of the cluster, and while no stream is named.
    pub target: Option<Target>,
    pub preview: Vec<Block>,
    /// `None` while something is still to be chosen.
    pub offer: Option<ProposedChange>,
}

pub struct ProposedChange {
    /// Pins the change to the state that was previewed.
    pub parameters: Parameters,
    pub inputs: Vec<Input>,
    pub confirmation: Confirmation,
    pub button: String,
    /// The error names the input that is still missing.
    pub work: Result<Work, String>,
}

pub enum Confirmation {
    Button,
    Checkbox(&'static str),
    /// A description of the text to type, and the text itself.
    TypedText(&'static str, String),
}

pub enum Work {
    Command(Target, Vec<Text>),
    Claim(Claim),
    SendAgain(Target, Vec<Id>),
    Operation(Operation),
    CloseClient(ClientRef),
    Policy(PolicyChange),
}

/// Moves all pending entries from one consumer to another.
pub struct Claim {
    pub target: Target,
    pub from: Text,
    pub to: Text,
}

pub fn require_leader(gaps: &[Gap]) -> Result<(), Failure> {
    let message = "the key's shard has no leader, so a preview could be wrong";
    if gaps.is_empty() { Ok(()) } else { Err(Failure::Unavailable(message.to_owned())) }
}

pub fn words(name: &str, target: &Target, rest: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Vec<Text> {
    let head = name.split(' ').map(Text::of).chain([target.stream.clone()]).chain(target.group.clone());
    head.chain(rest.into_iter().map(Text::of)).collect()
}
