//! The checkers are checked: correct histories pass, and each kind of broken promise, put into a correct
//! history, is found by its invariant.

mod choices;
mod examples;
mod exhaustive;
mod generator;
mod group_mutations;
mod linearizable;
mod mutation;
mod profile;
mod random;
mod scale;
mod soundness;
mod stream_mutations;
mod trials;
