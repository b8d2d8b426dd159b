//! What a join must know about a live list.

use rivermark_commands::Outcome;
use rivermark_commands::codec::WireValue;
use rivermark_commands::value::{End, ValueType};
use rivermark_types::StreamKey;

use crate::backup::item_hash;
use crate::value::join::one_step;
use crate::view::View;

const PAGE_ITEMS_MAX: u64 = 4096;

pub(super) fn list_end(view: &View<'_>, key: &StreamKey) -> Outcome {
    encoded(&view.keyspace.list_ends.of_workers(key))
}

pub(super) fn list_hashes(view: &View<'_>, key: &StreamKey, from: End, skipped: u64) -> Outcome {
    let Some(list) = view.value(key).filter(|value| value.value_type() == ValueType::List) else {
        return encoded(&Vec::<u64>::new());
    };
    let first_left = if from == End::Front { skipped as usize } else { 0 };
    let page = from.positions(PAGE_ITEMS_MAX, list.length().saturating_sub(skipped as usize));
    let mut items =
        Vec::from_iter(list.members_from(list.length().min(first_left + page.start)).take(page.len()));
    if from == End::Back {
        items.reverse();
    }
    encoded(&Vec::from_iter(one_step(items.into_iter()).map(|item| item_hash(&item.name))))
}

fn encoded(value: &impl WireValue) -> Outcome {
    let mut bytes = Vec::new();
    value.encode(&mut bytes);
    Outcome::Bytes(bytes.into())
}
