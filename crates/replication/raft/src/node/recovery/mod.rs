//! Recovers a shard that has lost most of its replicas from the best one that is left. See decision 0038.
//!
//! 1. An operator's program inspects every node, and `assessment.rs` chooses the survivor and says what may be lost.
//! 2. The recovery is recorded in the topology. Every node then fences its replica of the shard (`fence.rs`).
//! 3. The survivor's node gives its log a new id and a membership of one (`survivor.rs`). For the metadata shard, that log also gets
//!    the record.
//! 4. The shard gets its other replicas back as after any lost disk.
//!
//! If the program dies in between, the shard stays down with all its data, and the steps can be repeated. Until the old voters are
//! fenced, operators' programs avoid them (`known.rs`).

pub(crate) mod assessment;
pub(crate) mod fence;
pub(crate) mod known;
pub(crate) mod survivor;
