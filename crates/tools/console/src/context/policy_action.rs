//! The changes to policies and dead letters.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyAction {
    SetGroup,
    RemoveGroup,
    SetStream,
    RemoveStream,
    Pause,
    Resume,
    Redrive,
    RedriveChosen,
    Discard,
    SetDefault,
    RemoveDefault,
}

impl PolicyAction {
    pub const ALL: [Self; 11] = [
        Self::SetGroup,
        Self::RemoveGroup,
        Self::SetStream,
        Self::RemoveStream,
        Self::Pause,
        Self::Resume,
        Self::Redrive,
        Self::RedriveChosen,
        Self::Discard,
        Self::SetDefault,
        Self::RemoveDefault,
    ];

    /// As for the other actions.
    pub(super) fn row(self) -> (&'static str, &'static str, &'static [&'static str]) {
        const GROUP: &[&str] = &["xgroup|setpolicy", "xinfo|policy"];
        const STREAM: &[&str] = &["xcfgset", "xinfo|policy"];
        match self {
            Self::SetGroup => ("set-group-policy", "Set the policy", GROUP),
            Self::RemoveGroup => ("remove-group-policy", "Remove the policy", GROUP),
            Self::SetStream => ("set-stream-policy", "Set the policy", STREAM),
            Self::RemoveStream => ("remove-stream-policy", "Remove the policy", STREAM),
            Self::Pause => ("pause", "Pause", GROUP),
            Self::Resume => ("resume", "Resume", GROUP),
            Self::Redrive => ("redrive", "Redrive", &["xgroup|redrive", "xinfo|policy"]),
            Self::RedriveChosen => ("redrive-selected", "Send back", &["xgroup|redrive", "xinfo|policy"]),
            Self::Discard => ("discard", "Discard", &["xinfo|policy"]),
            Self::SetDefault => {
                ("set-default-policy", "Set a default policy", &["xdefault|set", "xdefault|list"])
            }
            Self::RemoveDefault => {
                ("remove-default-policy", "Remove a default policy", &["xdefault|del", "xdefault|list"])
            }
        }
    }
}
