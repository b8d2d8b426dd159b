//! A cursor over the arguments that follow a command's name.

use bytes::Bytes;
use rivermark_types::parse_integer;
use rivermark_types::{ConsumerName, DatabaseIndex, GroupName, StreamKey};

use crate::reply_error::ReplyError;
use crate::resp::Request;

/// The arguments of a request that are still to be parsed. Taking one when none is left is the command's
/// wrong-arity error.
#[derive(Clone, Debug)]
pub(crate) struct Arguments<'a> {
    command: &'static str,
    request: &'a Request,
    next: usize,
    database: DatabaseIndex,
}

impl<'a> Arguments<'a> {
    pub fn new(command: &'static str, request: &'a Request, next: usize, database: DatabaseIndex) -> Self {
        Self { command, request, next, database }
    }

    /// The command's full name.
    pub fn command(&self) -> &'static str {
        self.command
    }

    /// The command's first word as the client wrote it.
    pub fn command_as_sent(&self) -> Bytes {
        clipped(&self.request.bytes(0).unwrap_or_default())
    }

    /// The whole request, including the command's name.
    pub fn request(&self) -> &'a Request {
        self.request
    }

    /// The database chosen with SELECT.
    pub fn database(&self) -> DatabaseIndex {
        self.database
    }

    /// Number of arguments left.
    pub fn left(&self) -> usize {
        self.request.len().saturating_sub(self.next)
    }

    /// The next argument's index in the request.
    pub fn position(&self) -> usize {
        self.next
    }

    /// The next argument, without taking it.
    pub fn peek(&self) -> Option<&'a [u8]> {
        self.request.get(self.next)
    }

    /// Takes the next argument, if there is one.
    pub fn take(&mut self) -> Option<&'a [u8]> {
        let argument = self.peek()?;
        self.next += 1;
        Some(argument)
    }

    /// Takes the next argument.
    pub fn text(&mut self) -> Result<&'a [u8], ReplyError> {
        self.take().ok_or_else(|| self.wrong_arity())
    }

    /// Takes the next argument, sharing the request's buffer.
    pub fn bytes(&mut self) -> Result<Bytes, ReplyError> {
        let bytes = self.request.bytes(self.next).ok_or_else(|| self.wrong_arity())?;
        self.next += 1;
        Ok(bytes)
    }

    pub fn key(&mut self) -> Result<StreamKey, ReplyError> {
        Ok(StreamKey::new(self.database, self.bytes()?))
    }

    /// Takes all remaining arguments as keys.
    pub fn keys(&mut self) -> Result<Vec<StreamKey>, ReplyError> {
        self.some_keys(self.left())
    }

    pub fn some_keys(&mut self, count: usize) -> Result<Vec<StreamKey>, ReplyError> {
        (0..count).map(|_| self.key()).collect()
    }

    /// Takes an integer that is at least `min`. Anything else is this error.
    pub fn at_least(&mut self, min: u64, error: ReplyError) -> Result<u64, ReplyError> {
        parse_integer(self.text()?)
            .and_then(|number| u64::try_from(number).ok())
            .filter(|number| *number >= min)
            .ok_or(error)
    }

    /// Takes one of these words, and returns what it stands for.
    pub fn choice<T: Copy>(&mut self, choices: &[(&str, T)]) -> Result<T, ReplyError> {
        let word = self.take().ok_or(ReplyError::Syntax)?;
        let chosen = choices.iter().find(|(known, _)| word.eq_ignore_ascii_case(known.as_bytes()));
        chosen.map(|(_, meaning)| *meaning).ok_or(ReplyError::Syntax)
    }

    /// Takes all remaining arguments.
    pub fn rest(&mut self) -> Result<Vec<Bytes>, ReplyError> {
        (0..self.left()).map(|_| self.bytes()).collect()
    }

    pub fn group(&mut self) -> Result<GroupName, ReplyError> {
        Ok(GroupName::new(self.bytes()?))
    }

    pub fn consumer(&mut self) -> Result<ConsumerName, ReplyError> {
        Ok(ConsumerName::new(self.bytes()?))
    }

    pub fn integer(&mut self) -> Result<i64, ReplyError> {
        self.integer_or(ReplyError::NotAnInteger)
    }

    /// Takes an integer. `error` replaces the usual error if the argument is not an integer.
    pub fn integer_or(&mut self, error: ReplyError) -> Result<i64, ReplyError> {
        parse_integer(self.text()?).ok_or(error)
    }

    /// Takes the next argument if it is this word and at least `operands` more arguments follow. With fewer
    /// operands, the word is not an option, and the command decides what it is instead.
    pub fn option(&mut self, word: &str, operands: usize) -> bool {
        let matches = self.left() > operands
            && self.peek().is_some_and(|argument| argument.eq_ignore_ascii_case(word.as_bytes()));
        self.next += usize::from(matches);
        matches
    }

    /// Fails if any arguments are left.
    pub fn end(&self) -> Result<(), ReplyError> {
        if self.left() == 0 { Ok(()) } else { Err(ReplyError::Syntax) }
    }

    pub fn wrong_arity(&self) -> ReplyError {
        ReplyError::wrong_arity(self.command)
    }

    /// The error for a known subcommand with invalid arguments.
    pub fn subcommand_syntax(&self) -> ReplyError {
        let container = self.command.split('|').next().unwrap_or_default();
        let as_sent = self.request.bytes(1).unwrap_or_default();
        ReplyError::SubcommandSyntax(clipped(&as_sent), Bytes::from(container.to_ascii_uppercase()))
    }
}

/// Returns at most 128 bytes of a text, for quoting it in an error.
pub(super) fn clipped(text: &Bytes) -> Bytes {
    text.slice(..text.len().min(128))
}
