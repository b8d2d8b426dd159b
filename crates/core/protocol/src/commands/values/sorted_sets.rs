//! The commands on sorted sets.

use rivermark_commands::command::{SortedSetWrite, ValueWrite, ZAddOptions};
use rivermark_commands::query::{Direction, Selection, SortedSetRead, ValueRead};
use rivermark_commands::value::{ScoreRange, ValueType};
use rivermark_types::Score;

use super::{Parsing, index_range, read, write};
use crate::commands::args::Arguments;
use crate::reply_error::ReplyError;

/// `ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]`
pub(crate) fn add(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| {
        let options = add_options(it);
        let ZAddOptions { nx, xx, gt, lt, incr, .. } = options;
        if it.left() == 0 || !it.left().is_multiple_of(2) {
            return Err(ReplyError::Syntax);
        } else if nx && xx {
            return Err(ReplyError::NxWithXx);
        } else if [nx, gt, lt].iter().filter(|is_given| **is_given).count() > 1 {
            return Err(ReplyError::NxWithGtOrLt);
        } else if incr && it.left() > 2 {
            return Err(ReplyError::IncrementOfSeveral);
        }
        let members = (0..it.left() / 2).map(|_| scored_member(it)).collect::<Parsing<_>>()?;
        Ok(ValueWrite::SortedSet(SortedSetWrite::Add(options, members)))
    })
}

pub(crate) fn remove(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| Ok(ValueWrite::SortedSet(SortedSetWrite::Remove(it.rest()?))))
}

pub(crate) fn remove_range(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| {
        Ok(ValueWrite::SortedSet(SortedSetWrite::RemoveRange(scores(it.text()?, it.text()?)?)))
    })
}

/// `ZPOPMIN key [count]`
pub(crate) fn pop_min(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| {
        let count = match it.left() {
            0 => None,
            1 => Some(
                it.integer_or(ReplyError::NotPositive)?.try_into().map_err(|_| ReplyError::NotPositive)?,
            ),
            _ => return Err(ReplyError::Syntax),
        };
        Ok(ValueWrite::SortedSet(SortedSetWrite::PopMin(count)))
    })
}

pub(crate) fn score(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| Ok(ValueRead::SortedSet(SortedSetRead::Score(it.bytes()?))))
}

pub(crate) fn count(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| Ok(ValueRead::SortedSet(SortedSetRead::Count(scores(it.text()?, it.text()?)?))))
}

pub(crate) fn length(arguments: Arguments<'_>) -> Parsing {
    super::length(arguments, ValueType::SortedSet)
}

/// `ZRANGE key start stop [BYSCORE] [REV] [LIMIT offset count] [WITHSCORES]`, and ZRANGEBYSCORE, which lacks the first two options.
pub(crate) fn range(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| {
        let (mut indexes, start, stop, is_general) =
            (it.clone(), it.text()?, it.text()?, it.command() == "zrange");
        let (mut by_score, mut direction) = (!is_general, Direction::Forward);
        let (mut offset, mut count, mut with_scores) = (0, -1, false);
        while it.left() > 0 {
            if it.option("WITHSCORES", 0) {
                with_scores = true;
            } else if it.option("LIMIT", 2) {
                (offset, count) = (it.integer()?, it.integer()?);
            } else if is_general && direction == Direction::Forward && it.option("REV", 0) {
                direction = Direction::Backward;
            } else if !by_score && it.option("BYSCORE", 0) {
                by_score = true;
            } else {
                let is_lexical =
                    !by_score && it.peek().is_some_and(|word| word.eq_ignore_ascii_case(b"BYLEX"));
                return Err(if is_lexical { ReplyError::ByLexUnsupported } else { ReplyError::Syntax });
            }
        }
        let selection = if by_score {
            let range =
                if direction == Direction::Forward { scores(start, stop)? } else { scores(stop, start)? };
            // A negative offset selects nothing, and a negative count everything.
            let [offset, count] = [offset, count].map(|number| u64::try_from(number).unwrap_or(u64::MAX));
            Selection::ByScore { range, offset, count }
        } else if count != -1 {
            return Err(ReplyError::LimitWithRanks);
        } else {
            Selection::ByRank(index_range(&mut indexes)?)
        };
        Ok(ValueRead::SortedSet(SortedSetRead::Range { selection, direction, with_scores }))
    })
}

fn add_options(arguments: &mut Arguments<'_>) -> ZAddOptions {
    let mut options = ZAddOptions::default();
    let ZAddOptions { nx, xx, gt, lt, ch, incr } = &mut options;
    let mut flags = [("NX", nx), ("XX", xx), ("GT", gt), ("LT", lt), ("CH", ch), ("INCR", incr)];
    while let Some((_, flag)) = flags.iter_mut().find(|(word, _)| arguments.option(word, 0)) {
        **flag = true;
    }
    options
}

fn scored_member(arguments: &mut Arguments<'_>) -> Parsing<(Score, bytes::Bytes)> {
    Ok((Score::parse_number(arguments.text()?).ok_or(ReplyError::NotAFloat)?, arguments.bytes()?))
}

/// A bound behind `(` is excluded.
fn scores(min: &[u8], max: &[u8]) -> Parsing<ScoreRange> {
    let bound = |text: &[u8], inwards: fn(Score) -> Option<Score>| {
        let excluded = text.strip_prefix(b"(");
        let number = excluded.unwrap_or(text);
        // Unlike a score, a bound may be empty in Redis, and is then 0.
        let score = Score::parse_number(if number.is_empty() { b"0" } else { number })
            .ok_or(ReplyError::InvalidScore)?;
        Parsing::Ok(if excluded.is_some() { inwards(score) } else { Some(score) })
    };
    Ok(match (bound(min, Score::successor)?, bound(max, Score::predecessor)?) {
        (Some(min), Some(max)) => ScoreRange { min, max },
        _ => ScoreRange { min: Score::MAX, max: Score::MIN },
    })
}
