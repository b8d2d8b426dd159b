//! What the machine tells the survey about its streams and groups.
