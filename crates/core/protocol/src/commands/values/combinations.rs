//! Unions, intersections and differences. The name of a command says which it is, and whether the result is stored or counted.

use rivermark_commands::Query;
use rivermark_commands::command::MultiKeyWrite;
use rivermark_commands::query::CombinationReply;
use rivermark_commands::value::{Aggregate, Combination, SetOperator, ValueType};
use rivermark_types::{Score, StreamKey};

use super::{Parsing, limit, multi_key};
use crate::commands::args::Arguments;
use crate::{Parsed, ReplyError};

/// SUNION, SINTER, SDIFF, and the same for sorted sets.
pub(crate) fn members(mut arguments: Arguments<'_>) -> Parsing {
    let mut combination = sources(&mut arguments)?;
    let mut reply = CombinationReply::Members;
    while arguments.left() > 0 {
        if arguments.option("WITHSCORES", 0) {
            reply = CombinationReply::WithScores;
        } else {
            score_option(&mut arguments, &mut combination)?;
        }
    }
    Ok(Parsed::Query(Query::Combine(Box::new(combination), reply)))
}

/// `SINTERCARD | SDIFFCARD | SUNIONCARD | ZINTERCARD numkeys key [key ...] [LIMIT limit]`
///
/// SUNIONCARD also takes APPROX, for which the exact count will do.
pub(crate) fn count(mut arguments: Arguments<'_>) -> Parsing {
    let combination = sources(&mut arguments)?;
    let mut max = u64::MAX;
    loop {
        if arguments.option("LIMIT", 1) {
            max = limit(&mut arguments, "LIMIT")?;
        } else if combination.operator != SetOperator::Union || !arguments.option("APPROX", 0) {
            break;
        }
    }
    arguments.end()?;
    Ok(Parsed::Query(Query::Combine(Box::new(combination), CombinationReply::Count { limit: max })))
}

pub(crate) fn store(mut arguments: Arguments<'_>) -> Parsing {
    let to = arguments.key()?;
    let mut combination = sources(&mut arguments)?;
    while arguments.left() > 0 {
        score_option(&mut arguments, &mut combination)?;
    }
    Ok(multi_key(MultiKeyWrite::StoreCombination { to, combination }))
}

fn sources(arguments: &mut Arguments<'_>) -> Parsing<Combination> {
    let name = arguments.command();
    let kind = if name.starts_with('z') { ValueType::SortedSet } else { ValueType::Set };
    let operator = if name.contains("union") {
        SetOperator::Union
    } else if name.contains("inter") {
        SetOperator::Intersection
    } else {
        SetOperator::Difference
    };
    Ok(Combination {
        kind,
        operator,
        keys: keys(arguments, kind)?,
        weights: Vec::new(),
        aggregate: Aggregate::Sum,
    })
}

fn keys(arguments: &mut Arguments<'_>, kind: ValueType) -> Parsing<Vec<StreamKey>> {
    if kind == ValueType::SortedSet {
        let count = arguments.integer()?;
        if count < 1 {
            return Err(ReplyError::InputKeyMissing(arguments.command().into()));
        }
        arguments.some_keys(count as usize).map_err(|_| ReplyError::Syntax)
    } else if arguments.command().ends_with("card") {
        let count = arguments.at_least(1, ReplyError::NotAboveZero("numkeys".into()))?;
        arguments.some_keys(count as usize).map_err(|_| ReplyError::KeyCountTooLarge)
    } else {
        arguments.keys()
    }
}

/// `WEIGHTS weight [weight ...]` or `AGGREGATE SUM | MIN | MAX`
fn score_option(arguments: &mut Arguments<'_>, combination: &mut Combination) -> Parsing<()> {
    let has_options = combination.operator != SetOperator::Difference;
    if has_options && arguments.option("WEIGHTS", combination.keys.len()) {
        combination.weights.clear();
        for _ in &combination.keys {
            combination
                .weights
                .push(Score::parse_number(arguments.text()?).ok_or(ReplyError::WeightNotAFloat)?);
        }
    } else if has_options && arguments.option("AGGREGATE", 1) {
        combination.aggregate =
            arguments.choice(&[("SUM", Aggregate::Sum), ("MIN", Aggregate::Min), ("MAX", Aggregate::Max)])?;
    } else {
        return Err(ReplyError::Syntax);
    }
    Ok(())
}
