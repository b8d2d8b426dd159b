//! Clients that share a counter.

use anyhow::{Context, Result};
use rand::RngExt;
use rivermark_checkers::values::Reply;
use rivermark_checkers::values::counters::{Increment, Total};

use crate::workload::values::ValueClients;
use crate::workload::values::caller::{Failure, reply};
use crate::workload::values::scripts::{self, Adder};

const PAUSE_MS_MAX: u64 = 250;
/// Amounts differ widely, so that increments of unknown outcome seldom explain one that is applied twice.
const AMOUNT_MAX: i64 = 1_000;
const FIELD: &str = "count";

#[derive(Clone, Copy)]
pub enum CounterKind {
    Rising,
    Falling,
    Field,
}

pub const KINDS: [CounterKind; 3] = [CounterKind::Rising, CounterKind::Falling, CounterKind::Field];

impl CounterKind {
    fn words<'a>(self, key: &'a str, amount: &'a str) -> Vec<&'a str> {
        match (self, amount) {
            (Self::Rising | Self::Falling, "0") => vec!["GET", key],
            (Self::Rising, "1") => vec!["INCR", key],
            (Self::Rising, _) => vec!["INCRBY", key, amount],
            (Self::Falling, "1") => vec!["DECR", key],
            (Self::Falling, _) => vec!["DECRBY", key, amount],
            (Self::Field, "0") => vec!["HGET", key, FIELD],
            (Self::Field, _) => vec!["HINCRBY", key, FIELD, amount],
        }
    }

    /// How far the counter is from zero, by the reply to any of its commands or to HGETALL.
    pub fn total(self, reply: &Reply) -> Option<i64> {
        let number = match reply {
            Reply::Nil => 0,
            Reply::Integer(number) => *number,
            Reply::Text(text) => text.parse().ok()?,
            Reply::Array(field_and_value) => return self.total(field_and_value.last()?),
            Reply::Error(_) => return None,
        };
        Some(if matches!(self, Self::Falling) { -number } else { number })
    }
}

pub async fn run(clients: &ValueClients, counter: usize, is_over: &dyn Fn() -> bool) -> Result<()> {
    let mut caller = clients.caller(None);
    let kind = KINDS[counter];
    let key = clients.values.borrow().counters[counter].key.clone();
    let mut adder = Adder::default();
    while !is_over() {
        let amount = match caller.random.random_range(0..4) {
            small @ (0 | 1) => small,
            _ => caller.random.random_range(2..=AMOUNT_MAX),
        };

        let is_read = clients.has_scripts && amount == 0;
        if is_read && caller.random.random_ratio(1, 4) {
            scripts::check_times(&mut caller, &key).await?;
        }
        let outcome = match kind {
            CounterKind::Rising | CounterKind::Falling if is_read && caller.random.random() => {
                scripts::read(&mut caller, &key).await
            }
            CounterKind::Rising if clients.has_scripts && caller.random.random() => {
                adder.add(&mut caller, &key, &amount.to_string()).await
            }
            CounterKind::Falling if clients.has_scripts => {
                adder.add(&mut caller, &key, &(-amount).to_string()).await
            }
            _ => caller.call(&kind.words(&key, &amount.to_string())).await,
        };
        let total = |wire| {
            let value =
                kind.total(&reply(wire)).with_context(|| format!("adding {amount} to {key}: {wire:?}"))?;
            anyhow::Ok(Total { at_ns: caller.ended_ns, value })
        };
        if outcome != Err(Failure::Refused) {
            let answer = outcome.as_ref().ok().map(total).transpose()?;
            clients.values.borrow_mut().counters[counter].increments.push(Increment {
                amount,
                invoked_ns: caller.invoked_ns,
                answer,
            });
        }
        caller.pause(PAUSE_MS_MAX).await;
    }
    Ok(())
}
