//! In Lua 5.1, a function with `...` has the local variable `arg`: a table of the extra arguments, or nil if the body uses `...`
//! itself. Luau has dropped that, so the source gets the declaration before it is compiled.

use std::borrow::Cow;

use memchr::memmem;

/// `sandbox.lua` has the function.
const PACKED: &[u8] = b" local arg = __pack_arguments(...);";
const UNSET: &[u8] = b" local arg;";

/// A function with `...`.
struct Variadic {
    /// Where its body begins in the source.
    body_at: usize,
    uses_dots: bool,
}

/// What the next `end` or `until` closes.
enum Block {
    /// With the index of the function around it, if that is variadic.
    Function(Option<usize>),
    Other,
}

/// Lines keep their numbers. Code that is not valid stays so, and the compiler reports it.
pub(crate) fn declare_arg(source: &[u8]) -> Cow<'_, [u8]> {
    let tokens = || Tokens { source, at: 0 };
    if memmem::find(source, b"...").is_none() || !tokens().any(|token| token == b"arg") {
        return Cow::Borrowed(source);
    }
    let mut declared = Vec::with_capacity(source.len());
    let mut copied = 0;
    for Variadic { body_at, uses_dots } in variadic_functions(tokens()) {
        declared.extend_from_slice(&source[copied..body_at]);
        declared.extend_from_slice(if uses_dots { UNSET } else { PACKED });
        copied = body_at;
    }
    declared.extend_from_slice(&source[copied..]);
    Cow::Owned(declared)
}

fn variadic_functions(mut tokens: Tokens<'_>) -> Vec<Variadic> {
    let mut functions: Vec<Variadic> = Vec::new();
    let mut blocks = Vec::new();
    let mut innermost = None;
    while let Some(token) = tokens.next() {
        match token {
            b"function" => {
                let last_parameter = tokens.by_ref().take_while(|token| *token != b")").last();
                blocks.push(Block::Function(innermost.take()));
                if last_parameter == Some(b"...") {
                    innermost = Some(functions.len());
                    functions.push(Variadic { body_at: tokens.at, uses_dots: false });
                }
            }
            b"do" | b"if" | b"repeat" => blocks.push(Block::Other),
            b"end" | b"until" => {
                if let Some(Block::Function(outer)) = blocks.pop() {
                    innermost = outer;
                }
            }
            b"..." if let Some(index) = innermost => functions[index].uses_dots = true,
            _ => {}
        }
    }
    functions
}

/// The words, runs of dots, strings and other characters of a source, without its comments and white space.
struct Tokens<'a> {
    source: &'a [u8],
    at: usize,
}

impl<'a> Iterator for Tokens<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        loop {
            let rest = self.source[self.at..].trim_ascii_start();
            let length = first_length(rest)?;
            self.at = self.source.len() - rest.len() + length;
            if !rest.starts_with(b"--") {
                return Some(&rest[..length]);
            }
        }
    }
}

/// The length of the token or comment at the front.
fn first_length(text: &[u8]) -> Option<usize> {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let line = || text.iter().take_while(|byte| !matches!(byte, b'\n' | b'\r')).count();
    Some(match text {
        [] => return None,
        [b'-', b'-', comment @ ..] => long_string_length(comment).map_or_else(line, |length| 2 + length),
        [b'"' | b'\'', ..] => quoted_length(text),
        [b'[', ..] => long_string_length(text).unwrap_or(1),
        [b'.', ..] => text.iter().take(3).take_while(|byte| **byte == b'.').count(),
        _ => text.iter().take_while(|byte| is_word(byte)).count().max(1),
    })
}

fn quoted_length(text: &[u8]) -> usize {
    let mut at = 1;
    while at < text.len() && text[at] != text[0] {
        at += if text[at] == b'\\' { 2 } else { 1 };
    }
    (at + 1).min(text.len())
}

/// `None` unless the text begins with `[[`, `[=[` or the like.
fn long_string_length(text: &[u8]) -> Option<usize> {
    let level = text.strip_prefix(b"[")?.iter().take_while(|byte| **byte == b'=').count();
    let contents = text[1 + level..].strip_prefix(b"[")?;
    let closing = [b"]", &text[1..1 + level], b"]"].concat();
    Some(memmem::find(contents, &closing).map_or(text.len(), |at| at + 2 * closing.len()))
}
