//! Reads `syntax.txt`, and checks it against the command table and the parsers.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::Request;
use crate::commands::{CommandSpec, parse, table};
use rivermark_types::DatabaseIndex;

const SOURCE: &str = include_str!("syntax.txt");

pub struct Syntax {
    pub spec: &'static CommandSpec,
    /// Each begins with the name of the command, and may have several lines.
    pub forms: Vec<String>,
}

/// Every command that can be sent. A container counts only if it works without a subcommand, as COMMAND does.
pub fn commands() -> impl Iterator<Item = &'static CommandSpec> {
    table::all().flat_map(|spec| {
        let alone = spec.subcommands.is_empty() || spec.accepts_arity(1);
        alone.then_some(spec).into_iter().chain(spec.subcommands)
    })
}

/// `XGROUP CREATE` for `xgroup|create`.
pub fn typed_name(name: &str) -> String {
    name.to_ascii_uppercase().replace('|', " ")
}

/// The syntax of every command: first in the order of the file, then those without arguments.
pub fn all() -> Vec<Syntax> {
    let mut all: Vec<Syntax> = Vec::new();
    let joined = SOURCE.replace("\n  ", "\r");
    for line in joined.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let text = line.replace('\r', "\n  ");
        let words: Vec<&str> = text.split_whitespace().take(2).collect();
        let spec = table::find_full(words.join("|").as_bytes()).or(table::find(words[0].as_bytes()));
        let spec = spec.filter(|spec| commands().any(|command| command == *spec));
        let spec = spec.unwrap_or_else(|| panic!("syntax.txt: no such command: {text}"));
        match all.iter_mut().find(|syntax| syntax.spec == spec) {
            Some(syntax) => syntax.forms.push(text),
            None => all.push(Syntax { spec, forms: vec![text] }),
        }
    }
    for spec in commands() {
        if all.iter().all(|syntax| syntax.spec != spec) {
            let name = typed_name(spec.name);
            assert_eq!(spec.arity, spec.name_words() as i32, "{name} takes arguments: add it to syntax.txt");
            all.push(Syntax { spec, forms: vec![name] });
        }
    }
    all
}

/// The words and brackets of a form.
fn tokens(form: &str) -> Vec<String> {
    let spaced = ["[", "]", "<", ">"]
        .iter()
        .fold(form.to_owned(), |text, mark| text.replace(mark, &format!(" {mark} ")));
    spaced.split_whitespace().filter(|token| *token != "...").map(str::to_owned).collect()
}

/// Values to try for a word. Keywords and signs stand for themselves.
fn samples(word: &str) -> Vec<&str> {
    match word {
        "numids" | "numfields" | "numkeys" | "parameter" => vec!["1", "2"],
        "min-name" | "max-name" => vec!["[a"],
        "encoding" => vec!["u8"],
        "identity" => vec!["1-0"],
        "ms-*" => vec!["1-*"],
        "lease-ms" => vec!["100"],
        "field=values" | "path=values" => vec!["type=a"],
        "destination" => vec!["other"],
        "command" => vec!["xlen", "randomkey"],
        "category" => vec!["read"],
        "channel" => vec!["news"],
        "sha1" => vec!["e0e1f9fabfc9d4800c877a703b823ac0578ff8db"],
        "channel-pattern" => vec!["*"],
        "reply-type" => vec!["null"],
        "type" => vec!["stream"],
        _ if word.starts_with(|first: char| first.is_ascii_lowercase()) => vec!["1"],
        _ => vec![word],
    }
}

/// A request. Each argument has the index of the token that it comes from.
type Expansion<'a> = Vec<(usize, &'a str)>;

/// Every request that the tokens allow, up to the closing bracket. Repeated parts occur at most twice.
fn expand<'a>(tokens: &mut impl Iterator<Item = (usize, &'a str)>) -> Vec<Expansion<'a>> {
    let mut alternatives = Vec::new();
    let mut current = vec![Vec::new()];
    while let Some((index, token)) = tokens.next() {
        let endings = match token {
            "]" | ">" => break,
            "|" => {
                alternatives.extend(std::mem::replace(&mut current, vec![Vec::new()]));
                continue;
            }
            "[" => [vec![Vec::new()], expand(tokens)].concat(),
            "<" => expand(tokens),
            word => samples(word).into_iter().map(|sample| vec![(index, sample)]).collect(),
        };
        current = current
            .iter()
            .flat_map(|start| endings.iter().map(move |end| [&start[..], end].concat()))
            .collect();
    }
    [alternatives, current].concat()
}

fn is_accepted(spec: &CommandSpec, words: &[(usize, &str)]) -> bool {
    if spec.summary.starts_with("Refused") || matches!(spec.name, "script|kill" | "function|kill") {
        return spec.accepts_arity(words.len());
    }
    parse(&Request::from_arguments(words.iter().map(|(_, word)| word)), DatabaseIndex::default()).is_ok()
}

/// Not every combination is valid: LIMIT needs `~`, for example.
#[test]
fn the_parsers_accept_every_documented_word_and_need_the_required_ones() {
    let mut mistakes = Vec::new();
    for Syntax { spec, forms } in all() {
        let mut shortest: Option<Vec<String>> = None;
        for form in &forms {
            let tokens = tokens(form);
            let requests = expand(&mut tokens.iter().map(String::as_str).enumerate());
            let used = |request: &Expansion<'_>| request.iter().map(|(index, _)| *index).collect::<Vec<_>>();
            let written: BTreeSet<usize> = requests.iter().flat_map(used).collect();
            let accepted =
                requests.iter().filter(|request| is_accepted(spec, request)).flat_map(used).collect();
            mistakes.extend(
                written.difference(&accepted).map(|index| format!("{form}: {} is refused", tokens[*index])),
            );
            let own =
                requests.iter().map(|request| request.iter().map(|(_, word)| (*word).to_owned()).collect());
            shortest = shortest.into_iter().chain(own).min_by_key(Vec::len);
        }
        let shortest = shortest.expect("a command has a form");
        let truncated: Expansion<'_> =
            shortest[..shortest.len() - 1].iter().map(String::as_str).enumerate().collect();
        if truncated.len() >= spec.name_words() && is_accepted(spec, &truncated) {
            mistakes.push(format!("{}: the last argument is optional", forms[0]));
        }
    }
    assert!(mistakes.is_empty(), "syntax.txt:\n{}", mistakes.join("\n"));
}

fn source_code(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| source_code(&entry.expect("readable").path())).collect(),
        Err(_) => fs::read_to_string(path).expect("readable"),
    }
}

#[test]
fn every_option_of_the_parsers_is_documented() {
    /// CLIENT TRACKING knows them only to refuse them.
    const REFUSED: [&str; 4] = ["BCAST", "OPTOUT", "PREFIX", "REDIRECT"];
    let code = source_code(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src/commands"));
    let options: BTreeSet<&str> =
        code.split(".option(\"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    assert!(options.contains("IDMP"), "the parsers no longer read options with `option`");
    let documented: BTreeSet<String> =
        all().iter().flat_map(|syntax| &syntax.forms).flat_map(|form| tokens(form)).collect();
    let missing: Vec<_> =
        options.iter().filter(|option| !documented.contains(**option) && !REFUSED.contains(option)).collect();
    assert!(missing.is_empty(), "add to syntax.txt: {missing:?}");
}
