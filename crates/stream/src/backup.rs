//! The streams of a snapshot as a backup holds them.
