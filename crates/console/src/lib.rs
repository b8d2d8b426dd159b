//! The page that every node serves.
