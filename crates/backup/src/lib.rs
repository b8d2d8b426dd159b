//! Backups: their format, and the commands that write, verify and restore them.
