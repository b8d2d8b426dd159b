//! What to do about one key, as a function of what both sides hold and what this run has written.

use super::contents::{Contents, Found, Kind, QUEUE_KINDS};
use super::fingerprint::Fingerprint;
use crate::model::ApproxTime;
use crate::plan::Conflict;
use crate::source::Epoch;

/// A value that this run has written, or has found equal on both sides.
#[derive(Clone, Debug)]
pub(super) struct Owned {
    /// `None` while a write is in flight, and after one that failed.
    pub fingerprint: Option<Fingerprint>,
    pub deadline: Option<ApproxTime>,
    /// See [`Contents::shape`].
    pub shape: Option<(Kind, u32)>,
    /// Only counted for a value with a shape.
    pub bytes: u32,
    /// The epoch in which the value was last seen at the source.
    pub epoch: Epoch,
}

impl Owned {
    pub fn is_current(&self, source: &Contents) -> bool {
        self.fingerprint.as_ref().is_some_and(|it| source.matches(it))
            && ApproxTime::agree(self.deadline, source.deadline)
    }

    pub fn may_have_expired(&self, now_ms: i64) -> bool {
        ApproxTime::has_passed(self.deadline, now_ms)
            || self.fingerprint.as_ref().is_some_and(|it| it.have_all_fields_expired(now_ms))
    }

    fn must_exist(&self) -> bool {
        self.fingerprint.is_some() && self.deadline.is_none()
    }

    /// Whether this run's writes account for what the target holds.
    fn explains(&self, target: &Contents) -> bool {
        self.fingerprint.is_none() || self.is_current(target)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Circumstances {
    pub epoch: Epoch,
    pub now_ms: i64,
    pub may_replace: bool,
    /// Whether a stream is ahead at the target. A value cannot show that, so the streams speak for it.
    pub has_switched: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Both sides are equal.
    Keep,
    Write,
    /// Overwrites a value that this run did not write.
    Replace,
    Delete,
    /// The source has no value, and the target has none of this run.
    Forget,
    LeaveAlone(Conflict),
    /// The source may have lost what the target has.
    Stop,
}

pub(super) fn step(
    source: Option<&Contents>,
    target: &Found,
    owned: Option<&Owned>,
    now: Circumstances,
) -> Step {
    let Some(source) = source else {
        let copy = owned.filter(|owned| target.value().is_some_and(|target| owned.explains(target)));
        return copy.map_or(Step::Forget, |owned| removal(owned, now));
    };
    let target = match target {
        // A worker at the target has taken the jobs, and would run them again.
        Found::Nothing
            if owned.is_some_and(|owned| owned.must_exist()) && QUEUE_KINDS.contains(&source.kind) =>
        {
            return Step::LeaveAlone(Conflict::Changed);
        }
        Found::Nothing => return Step::Write,
        Found::OtherType => return Step::LeaveAlone(Conflict::OtherType),
        Found::Value(target) if source.difference(target).is_none() => return Step::Keep,
        Found::Value(target) => target,
    };
    let loses_nothing =
        target.is_part_of(source) && !ApproxTime::is_earlier(source.deadline, target.deadline);
    // Only a large value can be left half written.
    let is_interrupted =
        loses_nothing && source.members.is_none() && ApproxTime::agree(source.deadline, target.deadline);
    match owned {
        Some(owned) if !owned.explains(target) => Step::LeaveAlone(Conflict::Changed),
        Some(owned) if owned.epoch.generation != now.epoch.generation && !loses_nothing => Step::Stop,
        Some(_) => Step::Write,
        None if source.kind != target.kind => Step::LeaveAlone(Conflict::OtherType),
        None if now.has_switched => Step::LeaveAlone(Conflict::SwitchedOver),
        None if is_interrupted => Step::Write,
        None if now.may_replace => Step::Replace,
        None => Step::LeaveAlone(Conflict::OtherValue),
    }
}

fn removal(owned: &Owned, now: Circumstances) -> Step {
    if owned.may_have_expired(now.now_ms) {
        Step::Delete
    } else if owned.epoch.generation != now.epoch.generation {
        Step::Stop
    } else if owned.epoch.key_losses != now.epoch.key_losses {
        Step::LeaveAlone(Conflict::Vanished)
    } else {
        Step::Delete
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::contents::tests::contents;

    fn set(words: &str) -> Contents {
        contents(Kind::Set, words)
    }

    #[test]
    fn a_value_of_somebody_else_is_replaced_only_on_request_and_before_the_switch() {
        let small = set("a b");
        let mut large = set("a b");
        large.members = None;
        for (source, target, may_replace, has_switched, expected) in [
            (&small, set("b a"), false, true, Step::Keep),
            (&small, set("a"), false, false, Step::LeaveAlone(Conflict::OtherValue)),
            (&small, set("a"), true, false, Step::Replace),
            (&small, set("a"), true, true, Step::LeaveAlone(Conflict::SwitchedOver)),
            (&small, contents(Kind::List, "a"), true, false, Step::LeaveAlone(Conflict::OtherType)),
            (&large, set("a"), false, false, Step::Write),
            (&large, set("a c"), false, false, Step::LeaveAlone(Conflict::OtherValue)),
        ] {
            let now = Circumstances { may_replace, has_switched, ..Circumstances::default() };
            assert_eq!(step(Some(source), &Found::Value(target), None, now), expected);
        }
    }

    #[test]
    fn a_queue_that_was_emptied_at_the_target_is_not_copied_again() {
        let list = contents(Kind::List, "a b");
        let fingerprint = Some(list.fingerprint.clone());
        let owned = Owned { fingerprint, deadline: None, shape: None, bytes: 0, epoch: Epoch::default() };
        for (source, owned, expected) in [
            (&list, Some(owned.clone()), Step::LeaveAlone(Conflict::Changed)),
            (&list, Some(Owned { fingerprint: None, ..owned.clone() }), Step::Write),
            (&list, None, Step::Write),
            (&set("a b"), Some(owned.clone()), Step::Write),
        ] {
            let now = Circumstances::default();
            assert_eq!(step(Some(source), &Found::Nothing, owned.as_ref(), now), expected);
        }
    }

    #[test]
    fn a_copy_follows_deletions_but_not_losses() {
        let owned = Owned {
            fingerprint: Some(set("a b").fingerprint),
            deadline: None,
            shape: None,
            bytes: 0,
            epoch: Epoch::default(),
        };
        for (source, target, generation, key_losses, expected) in [
            (Some("a"), "a b", 0, 1, Step::Write),
            (Some("a"), "a b", 1, 0, Step::Stop),
            (Some("a b c"), "a b", 1, 0, Step::Write),
            (Some("a"), "mine", 0, 0, Step::LeaveAlone(Conflict::Changed)),
            (None, "a b", 0, 0, Step::Delete),
            (None, "a b", 0, 1, Step::LeaveAlone(Conflict::Vanished)),
            (None, "a b", 1, 0, Step::Stop),
            (None, "mine", 0, 0, Step::Forget),
        ] {
            let now = Circumstances { epoch: Epoch { generation, key_losses }, ..Circumstances::default() };
            assert_eq!(
                step(source.map(set).as_ref(), &Found::Value(set(target)), Some(&owned), now),
                expected
            );
        }
    }
}
