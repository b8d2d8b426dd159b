//! Copies streams from a running Redis into Rivermark.
