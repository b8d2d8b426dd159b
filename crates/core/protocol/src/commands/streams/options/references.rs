//! The options KEEPREF, DELREF and ACKED of XADD, XTRIM, XDELEX and XACKDEL, and the block `IDS numids id [id ...]`.

use rivermark_commands::command::References;
use rivermark_types::EntryId;

use super::ids;
use crate::commands::args::Arguments;
use crate::reply_error::ReplyError;

/// Takes KEEPREF, DELREF or ACKED if it comes next. A second one is not taken; the caller decides what it is instead.
pub(crate) fn take(arguments: &mut Arguments<'_>, taken: &mut Option<References>) -> bool {
    const WORDS: [(&str, References); 3] =
        [("KEEPREF", References::Keep), ("DELREF", References::Drop), ("ACKED", References::Acknowledged)];
    if taken.is_some() {
        return false;
    }
    *taken = WORDS.into_iter().find(|(word, _)| arguments.option(word, 0)).map(|(_, references)| references);
    taken.is_some()
}

/// Takes the arguments after the key of XDELEX or XACKDEL: the ids, with options before or after them.
pub(crate) fn ids_and_references(
    arguments: &mut Arguments<'_>,
) -> Result<(Vec<EntryId>, References), ReplyError> {
    let mut listed = None;
    let mut references = None;
    while arguments.left() > 0 {
        if arguments.option("IDS", 1) {
            listed =
                Some(IdBlock::take(arguments, ReplyError::IdCountNotPositive, ReplyError::IdCountMismatch)?);
        } else if !take(arguments, &mut references) {
            return Err(ReplyError::Syntax);
        }
    }
    // The arity guarantees at least three words. If IDS is missing, the loop has already rejected one of them.
    Ok((listed.ok_or(ReplyError::Syntax)?.parse()?, references.unwrap_or_default()))
}

/// The ids after IDS. As in Redis, they are parsed after all options, and only those of the last block.
pub(crate) struct IdBlock<'a> {
    ids: Arguments<'a>,
    count: usize,
}

impl<'a> IdBlock<'a> {
    /// Takes `numids id [id ...]`. The errors are those for a wrong `numids`.
    pub fn take(
        arguments: &mut Arguments<'a>,
        not_positive: ReplyError,
        mismatch: ReplyError,
    ) -> Result<Self, ReplyError> {
        let count = arguments.integer().ok().and_then(|count| usize::try_from(count).ok());
        let count = count.filter(|count| *count > 0).ok_or(not_positive)?;
        if count > arguments.left() {
            return Err(mismatch);
        }
        let ids = arguments.clone();
        for _ in 0..count {
            arguments.take();
        }
        Ok(Self { ids, count })
    }

    pub fn parse(mut self) -> Result<Vec<EntryId>, ReplyError> {
        (0..self.count).map(|_| ids::single_entry(self.ids.text()?)).collect()
    }
}
