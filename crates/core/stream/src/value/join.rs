//! Adds the members of a saved collection to a live one, in steps that hold up no other write.

use rivermark_commands::value::End;

use super::Value;
use super::collection::Collection;
use super::member::MemberRef;

/// One step visits at most so many members, and ends once it has visited so many bytes.
const STEP_MEMBERS_MAX: usize = 4096;
const STEP_BYTES_TARGET: usize = 1 << 20;

/// The members that one step visits.
pub(crate) fn one_step<'a>(
    members: impl Iterator<Item = MemberRef<'a>>,
) -> impl Iterator<Item = MemberRef<'a>> {
    let mut bytes = 0;
    members.take(STEP_MEMBERS_MAX).take_while(move |member| {
        let has_room = bytes < STEP_BYTES_TARGET;
        bytes += member.text_bytes();
        has_room
    })
}

impl Value {
    fn fits_one_step(&self) -> bool {
        self.length() <= STEP_MEMBERS_MAX && self.text_bytes() <= STEP_BYTES_TARGET
    }

    /// How many members of a collection of its type it lacks. All items of a list count, and so do all members of a large collection.
    pub fn lacks_at_most(&self, saved: &Self) -> usize {
        match self.collection() {
            Some(live) if saved.fits_one_step() => {
                saved.members_from(0).filter(|member| !has_member(&live, &member.name)).count()
            }
            _ => saved.length(),
        }
    }

    /// Takes one step with the members of a collection of its type, from a position on. Returns the position for the next step.
    pub fn join(&mut self, saved: &Self, position: usize, end: End) -> usize {
        let is_small = self.fits_one_step();
        let old = saved.collection().expect("only collections are joined");
        let step = |live: &mut Collection| match (&mut *live, &*old) {
            (Collection::List(live), Collection::List(old)) => {
                *live = if end == End::Front { old.followed_by(live) } else { live.followed_by(old) };
                saved.length()
            }
            // After a flush, the live members are usually the few. Moving those needs no second copy of the others.
            (Collection::SortedSet(live), Collection::SortedSet(old)) if is_small && position == 0 => {
                let mut both = old.clone();
                for member in live.members_from(0) {
                    both.remove(&member.name);
                    both.push(&member.to_member());
                }
                *live = both;
                saved.length()
            }
            _ => {
                let mut next = position;
                for member in one_step(old.members_from(position)) {
                    add_if_missing(live, member);
                    next += 1;
                }
                next
            }
        };
        self.change_collection(step).expect("only collections are joined")
    }
}

fn has_member(collection: &Collection, name: &[u8]) -> bool {
    match collection {
        Collection::Hash(table) | Collection::Set(table) => table.get(name).is_some(),
        Collection::SortedSet(set) => set.score(name).is_some(),
        Collection::List(_) => false,
    }
}

fn add_if_missing(collection: &mut Collection, member: MemberRef<'_>) {
    if has_member(collection, &member.name) {
        return;
    }
    match collection {
        // The member gets a new number, so that a scan which is in progress misses nothing.
        Collection::Hash(table) | Collection::Set(table) => {
            table.insert(&member.name, &member.value);
            if let Some(deadline) = member.deadline.get() {
                let number = table.nth(table.length() - 1).number;
                table.set_deadline(number, Some(deadline));
            }
        }
        Collection::SortedSet(_) | Collection::List(_) => _ = collection.push(&member.to_member()),
    }
}
