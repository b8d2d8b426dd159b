//! The commands that show streams and groups in a terminal.
