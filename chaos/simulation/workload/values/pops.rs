//! Clients that push, move and pop the elements of a pair of keys.

use anyhow::{Result, ensure};
use rand::RngExt;
use rivermark_checkers::values::Reply;
use rivermark_checkers::values::pops::Call;

use crate::workload::values::ValueClients;
use crate::workload::values::caller::{Failure, reply};
use crate::workload::values::templates::{KEY, OTHER, Template};

const PAUSE_MS_MAX: u64 = 200;
/// Followed by its number in a command.
const ELEMENT: &str = "element-";
const SECONDS: &str = "0.7";

pub struct Kind {
    push: Template,
    moves: &'static [Template],
    /// Each takes at most one element.
    pops: &'static [Template],
}

#[rustfmt::skip]
pub const KINDS: [Kind; 3] = [
    Kind {
        push: &["RPUSH", KEY, ELEMENT],
        moves: &[
            &["LMOVE", KEY, OTHER, "LEFT", "RIGHT"], &["BLMOVE", KEY, OTHER, "LEFT", "LEFT", SECONDS],
            &["RPOPLPUSH", KEY, OTHER], &["BRPOPLPUSH", KEY, OTHER, SECONDS],
        ],
        pops: &[
            &["LPOP", KEY], &["RPOP", OTHER, "1"], &["LMPOP", "2", KEY, OTHER, "LEFT"], &["BLPOP", KEY, OTHER, SECONDS],
            &["BRPOP", OTHER, KEY, SECONDS], &["BLMPOP", SECONDS, "2", KEY, OTHER, "RIGHT"],
        ],
    },
    Kind {
        push: &["ZADD", KEY, "1", ELEMENT],
        moves: &[&[
            "EVAL", "local e = redis.call('ZPOPMIN', KEYS[1])[1] if e then redis.call('ZADD', KEYS[2], 2, e) end", "2", KEY, OTHER,
        ]],
        pops: &[
            &["ZPOPMAX", KEY], &["ZMPOP", "2", KEY, OTHER, "MIN"], &["BZPOPMIN", KEY, OTHER, SECONDS],
            &["BZPOPMAX", OTHER, KEY, SECONDS], &["BZMPOP", SECONDS, "2", KEY, OTHER, "MAX"],
        ],
    },
    Kind {
        push: &["SADD", KEY, ELEMENT],
        moves: &[&["EVAL", "local e = redis.call('SPOP', ARGV[1]) if e then redis.call('SADD', ARGV[2], e) end", "0", KEY, OTHER]],
        pops: &[&["SPOP", KEY], &["SPOP", OTHER, "1"]],
    },
];

#[derive(PartialEq)]
enum Action {
    Push,
    Move,
    Pop,
}

pub async fn run(clients: &ValueClients, number: usize, is_over: &dyn Fn() -> bool) -> Result<()> {
    let mut caller = clients.caller(None);
    let kind = &KINDS[number];
    let [key, other] = clients.values.borrow().work_lists[number].keys.clone();
    while !is_over() {
        caller.pause(PAUSE_MS_MAX).await;
        let (action, templates) = match caller.random.random_range(0..5) {
            0 | 1 => (Action::Push, std::slice::from_ref(&kind.push)),
            2 => (Action::Move, kind.moves),
            _ => (Action::Pop, kind.pops),
        };
        let element = format!("{ELEMENT}{}", caller.random.random::<u64>());
        let fill = |word: &&'static str| match *word {
            KEY => key.as_str(),
            OTHER => &other,
            ELEMENT => &element,
            literal => literal,
        };
        let words: Vec<&str> =
            templates[caller.random.random_range(0..templates.len())].iter().map(fill).collect();
        let answer = match caller.call(&words).await {
            Ok(wire) => Some(reply(&wire)),
            Err(Failure::Unknown) => None,
            Err(Failure::Refused) => continue,
        };
        ensure!(!matches!(answer, Some(Reply::Error(_))), "{words:?} got {answer:?}");
        let call = Call {
            element: None,
            invoked_ns: caller.invoked_ns,
            answered_ns: answer.as_ref().map(|_| caller.ended_ns),
        };
        let list = &mut clients.values.borrow_mut().work_lists[number];
        if action == Action::Push {
            list.pushes.push(Call { element: Some(element), ..call });
        } else if action == Action::Pop {
            list.pops.push(Call { element: answer.iter().flat_map(elements_in).next(), ..call });
        }
    }
    Ok(())
}

pub fn elements_in(reply: &Reply) -> Vec<String> {
    match reply {
        Reply::Text(text) if text.starts_with(ELEMENT) => vec![text.clone()],
        Reply::Array(items) => items.iter().flat_map(elements_in).collect(),
        _ => Vec::new(),
    }
}
