//! The commands on sorted sets.

use bytes::Bytes;
use rivermark_commands::command::{MultiKeyWrite, SortedSetWrite, ValueWrite, ZAddOptions};
use rivermark_commands::query::{Direction, SortedSetRead, ValueRead};
use rivermark_commands::value::{NameBound, NameRange, ScoreRange, Selection, ValueType};
use rivermark_types::Score;

use super::{Parsing, index_range, multi_key, read, write};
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

pub(crate) fn remove_ranks(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| {
        Ok(ValueWrite::SortedSet(SortedSetWrite::RemoveSelection(Selection::ByRank(index_range(it)?))))
    })
}

pub(crate) fn remove_names(arguments: Arguments<'_>) -> Parsing {
    write(arguments, |it| {
        let selection =
            Selection::ByName { range: names(it.bytes()?, it.bytes()?)?, offset: 0, count: u64::MAX };
        Ok(ValueWrite::SortedSet(SortedSetWrite::RemoveSelection(selection)))
    })
}

pub(crate) fn increment_by(arguments: Arguments<'_>) -> Parsing {
    let options = ZAddOptions { incr: true, ..ZAddOptions::default() };
    write(arguments, |it| Ok(ValueWrite::SortedSet(SortedSetWrite::Add(options, vec![scored_member(it)?]))))
}

/// `ZRANK | ZREVRANK key member [WITHSCORE]`
pub(crate) fn rank(arguments: Arguments<'_>) -> Parsing {
    if arguments.left() > 3 {
        return Err(arguments.wrong_arity());
    }
    read(arguments, |it| {
        Ok(ValueRead::SortedSet(SortedSetRead::Rank(
            it.bytes()?,
            direction_in_name(it),
            it.option("WITHSCORE", 0),
        )))
    })
}

pub(crate) fn random(arguments: Arguments<'_>) -> Parsing {
    super::random(arguments, ValueType::SortedSet, Some("WITHSCORES"))
}

pub(crate) fn length(arguments: Arguments<'_>) -> Parsing {
    super::length(arguments, ValueType::SortedSet)
}

/// ZRANGE and its older forms.
pub(crate) fn range(arguments: Arguments<'_>) -> Parsing {
    read(arguments, |it| {
        let (selection, direction, with_scores) = range_arguments(it)?;
        Ok(ValueRead::SortedSet(SortedSetRead::Range(selection, direction, with_scores)))
    })
}

pub(crate) fn store_range(mut arguments: Arguments<'_>) -> Parsing {
    let to = arguments.key()?;
    let from = arguments.key()?;
    let (selection, direction, _) = range_arguments(&mut arguments)?;
    Ok(multi_key(MultiKeyWrite::StoreRange { to, from, selection, direction }))
}

/// `start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`. The older forms have the first two options in their names.
fn range_arguments(arguments: &mut Arguments<'_>) -> Parsing<(Selection, Direction, bool)> {
    let name = arguments.command();
    let mut indexes = arguments.clone();
    let mut bounds = [arguments.bytes()?, arguments.bytes()?];
    let is_general = matches!(name, "zrange" | "zrangestore");
    let mut by_score = name.ends_with("byscore");
    let mut by_name = name.ends_with("bylex");
    let mut direction = direction_in_name(arguments);
    let mut limit = [0, -1];
    let mut with_scores = false;
    while arguments.left() > 0 {
        let may_choose_order = is_general && !by_score && !by_name;
        if name != "zrangestore" && arguments.option("WITHSCORES", 0) {
            with_scores = true;
        } else if arguments.option("LIMIT", 2) {
            limit = [arguments.integer()?, arguments.integer()?];
        } else if is_general && direction == Direction::Forward && arguments.option("REV", 0) {
            direction = Direction::Backward;
        } else if may_choose_order && arguments.option("BYSCORE", 0) {
            by_score = true;
        } else if may_choose_order && arguments.option("BYLEX", 0) {
            by_name = true;
        } else {
            return Err(ReplyError::Syntax);
        }
    }
    if direction == Direction::Backward {
        bounds.reverse();
    }
    let [min, max] = bounds;
    // A negative offset selects nothing, and a negative count everything.
    let [offset, count] = limit.map(|number| u64::try_from(number).unwrap_or(u64::MAX));
    let selection = if by_score {
        Selection::ByScore { range: scores(&min, &max)?, offset, count }
    } else if by_name && with_scores {
        return Err(ReplyError::ScoresWithNames);
    } else if by_name {
        Selection::ByName { range: names(min, max)?, offset, count }
    } else if limit[1] != -1 {
        return Err(ReplyError::LimitWithRanks);
    } else {
        Selection::ByRank(index_range(&mut indexes)?)
    };
    Ok((selection, direction, with_scores))
}

fn direction_in_name(arguments: &Arguments<'_>) -> Direction {
    if arguments.command().starts_with("zrev") { Direction::Backward } else { Direction::Forward }
}

/// A name behind `[` is included, and one behind `(` is excluded.
pub(super) fn names(min: Bytes, max: Bytes) -> Parsing<NameRange> {
    let bound = |text: Bytes, is_min: bool| match (&text[..], is_min) {
        (b"-", _) => Ok(NameBound::Lowest),
        (b"+", _) => Ok(NameBound::Highest),
        ([b'[', ..], true) | ([b'(', ..], false) => Ok(NameBound::Before(text.slice(1..))),
        ([b'(', ..], true) | ([b'[', ..], false) => Ok(NameBound::After(text.slice(1..))),
        _ => Err(ReplyError::InvalidNameBound),
    };
    Ok(NameRange { min: bound(min, true)?, max: bound(max, false)? })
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

fn scored_member(arguments: &mut Arguments<'_>) -> Parsing<(Score, Bytes)> {
    Ok((Score::parse_number(arguments.text()?).ok_or(ReplyError::NotAFloat)?, arguments.bytes()?))
}

/// A bound behind `(` is excluded.
pub(super) fn scores(min: &[u8], max: &[u8]) -> Parsing<ScoreRange> {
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
