//! Builds the outcomes of commands on values.

use bytes::Bytes;
use rivermark_commands::value::ValueOutcome;
use rivermark_commands::{Outcome, Rejection};
use rivermark_types::limits::RANGE_BYTES_MAX;

use super::member::{Item, MemberRef};

/// What an item of a reply takes besides its text.
const ITEM_BYTES: usize = 16;

/// The outcome of a write, and whether WATCH notices it. A write that is rejected has changed nothing.
pub(crate) type Written = Result<(Outcome, bool), Rejection>;

pub(crate) type Answer = Result<Outcome, Rejection>;

/// For a write whose outcome is how many members it has added or removed.
pub(super) fn counted(count: usize) -> Written {
    Ok((Outcome::Integer(count as i64), count > 0))
}

/// What is left of [`RANGE_BYTES_MAX`] for one reply.
pub(crate) struct ReplyBudget(usize);

impl Default for ReplyBudget {
    fn default() -> Self {
        Self(RANGE_BYTES_MAX)
    }
}

impl ReplyBudget {
    pub fn take(&mut self, item: Item<'_>) -> Result<Bytes, Rejection> {
        self.take_bytes(item.to_bytes())
    }

    pub fn take_bytes(&mut self, text: Bytes) -> Result<Bytes, Rejection> {
        self.0 = self.0.checked_sub(ITEM_BYTES + text.len()).ok_or(Rejection::ReplyTooLarge)?;
        Ok(text)
    }
}

pub(crate) fn bulk_or_nil(text: Option<Item<'_>>) -> Outcome {
    text.map_or(Outcome::Nil, |text| Outcome::Bytes(text.to_bytes()))
}

pub(crate) fn array<'a>(items: impl Iterator<Item = Option<Item<'a>>>) -> Result<Outcome, Rejection> {
    let mut budget = ReplyBudget::default();
    let items = items.map(|item| item.map(|text| budget.take(text)).transpose());
    Ok(ValueOutcome::Array(items.collect::<Result<_, _>>()?).into())
}

pub(super) fn texts<'a>(items: impl Iterator<Item = Item<'a>>) -> Result<Vec<Bytes>, Rejection> {
    let mut budget = ReplyBudget::default();
    items.map(|text| budget.take(text)).collect()
}

pub(super) fn pairs<'a>(
    items: impl Iterator<Item = MemberRef<'a>>,
) -> Result<Vec<(Bytes, Bytes)>, Rejection> {
    let mut budget = ReplyBudget::default();
    items.map(|member| Ok((budget.take(member.name)?, budget.take(member.value)?))).collect()
}
