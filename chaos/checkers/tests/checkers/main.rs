//! Each checker accepts what a correct broker may do, and reports each kind of violation.

mod accounts;
mod scans;
mod trials;
mod values;
