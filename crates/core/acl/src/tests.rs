//! Tests how rules change a user, how the user is listed, and what the user may then do.

mod changes;
mod checks;
mod round_trip;
