//! Tests of the checkers: correct histories pass, and each kind of violation that is injected into a correct history is
//! detected by its invariant.

mod choices;
mod examples;
mod exhaustive;
mod generator;
mod group_mutations;
mod linearizable;
mod mutation;
mod profile;
mod queue_script;
mod queues;
mod random;
mod scale;
mod soundness;
mod stream_mutations;
