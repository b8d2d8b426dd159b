//! The figures of streams and groups that the page, the metrics and the terminal show.
