//! Runs a section and compares the actual replies with the expected ones.

use std::io::ErrorKind;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use rivermark_tests::Reply;
use rivermark_tests::notation::expected::Expected;
use rivermark_tests::notation::matching::{Protocol, matches};
use rivermark_tests::notation::variables::Variables;
use rivermark_tests::notation::words::Word;

use crate::script::{Action, Alternative, Condition, Outcome, Section, Step};
use crate::target::{Client, Connections, PAUSE, TIMEOUT, Target};

/// The result of a step.
#[derive(Clone, Debug)]
pub enum StepResult {
    /// The expected outcome.
    Expected,
    /// A reply that differs from the expected one, or for which the script has no expectation.
    Reply(Reply),
    /// The connection was closed.
    Closed,
    /// Any other failure.
    Error(String),
}

/// Runs all steps and returns their results in order. It continues after an unexpected reply, but not after an error.
///
/// # Errors
/// A server does not answer at all.
pub fn run(
    section: &Section,
    target: Target,
    ports: Vec<u16>,
    protocol: Protocol,
) -> Result<Vec<StepResult>> {
    let connections = Connections::open(ports, protocol)?;
    let mut run = Run { target, connections, variables: Variables::default() };
    let mut results = Vec::new();
    for step in &section.steps {
        // After an error, the state of the connections is unknown.
        results.push(match results.last() {
            Some(StepResult::Error(_)) => {
                StepResult::Error("not run, because an earlier step failed".to_owned())
            }
            _ => run.step(step).unwrap_or_else(|error| StepResult::Error(format!("{error:#}"))),
        });
    }
    Ok(results)
}

/// The expectation that applies to a target and protocol.
pub fn expectation(alternatives: &[Alternative], target: Target, protocol: Protocol) -> Option<&Expected> {
    let of = |only| alternatives.iter().find(|alternative| alternative.only == only);
    let redis = (target == Target::Redis).then(|| of(Some(Condition::Redis))).flatten();
    let found = redis.or_else(|| of(Some(Condition::Protocol(protocol)))).or_else(|| of(None));
    found.map(|alternative| &alternative.expected)
}

struct Run {
    target: Target,
    connections: Connections,
    variables: Variables,
}

impl Run {
    fn step(&mut self, step: &Step) -> Result<StepResult> {
        let client = self.connections.named(&step.connection)?;
        match &step.action {
            Action::Send(words) => client.send(&command(words, &self.variables)?)?,
            Action::SendUntil(words) => return self.send_until(step, words),
            Action::Read => {}
        }
        match &step.outcome {
            Outcome::Waits => self.waits(step),
            Outcome::NoReply => {
                client.expect_none();
                Ok(StepResult::Expected)
            }
            Outcome::Closed => Ok(match reply(client)? {
                StepResult::Closed => StepResult::Expected,
                other => other,
            }),
            Outcome::Unwritten => reply(client),
            Outcome::Reply(alternatives) => {
                let got = reply(client)?;
                let StepResult::Reply(reply) = got else { return Ok(got) };
                Ok(self.compare(step, alternatives, reply))
            }
        }
    }

    fn compare(&mut self, step: &Step, alternatives: &[Alternative], reply: Reply) -> StepResult {
        let protocol = self.protocol_after(step, &reply);
        let expected = expectation(alternatives, self.target, protocol);
        let holds = expected.is_some_and(|it| matches(it, &reply, protocol, &mut self.variables));
        if holds { StepResult::Expected } else { StepResult::Reply(reply) }
    }

    /// HELLO and RESET change the connection's protocol, starting with their own replies.
    fn protocol_after(&mut self, step: &Step, reply: &Reply) -> Protocol {
        let client = self.connections.named(&step.connection).expect("the step has used it");
        if let Action::Send(words) = &step.action {
            let word = |index: usize| match words.get(index) {
                Some(Word::Literal(bytes)) => bytes.to_ascii_uppercase(),
                _ => Vec::new(),
            };
            client.protocol = match (word(0).as_slice(), word(1).as_slice(), reply) {
                (b"HELLO", b"2", Reply::Array(_)) | (b"RESET", _, Reply::Simple(_)) => Protocol::Resp2,
                (b"HELLO", b"3", Reply::Map(_)) => Protocol::Resp3,
                _ => client.protocol,
            };
        }
        client.protocol
    }

    fn send_until(&mut self, step: &Step, words: &[Word]) -> Result<StepResult> {
        let Outcome::Reply(alternatives) = &step.outcome else { bail!("until needs a reply to wait for") };
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let client = self.connections.named(&step.connection)?;
            client.send(&command(words, &self.variables)?)?;
            let got = match reply(client)? {
                StepResult::Reply(reply) => self.compare(step, alternatives, reply),
                other => other,
            };
            if matches!(got, StepResult::Expected | StepResult::Closed) || Instant::now() > deadline {
                return Ok(got);
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// If a reply arrives instead, it is consumed, so that the next step gets its own.
    fn waits(&mut self, step: &Step) -> Result<StepResult> {
        let blocked = self.connections.wait_until_blocked();
        let client = self.connections.named(&step.connection)?;
        if client.has_input() {
            return reply(client);
        }
        blocked.context("the command did not block")?;
        Ok(StepResult::Expected)
    }
}

fn command(words: &[Word], variables: &Variables) -> Result<Vec<Vec<u8>>> {
    words.iter().map(|word| word.bytes(variables)).collect()
}

fn reply(client: &mut Client) -> Result<StepResult> {
    match client.reply() {
        Ok(reply) => Ok(StepResult::Reply(reply)),
        Err(error) => match error.kind() {
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                Ok(StepResult::Closed)
            }
            ErrorKind::WouldBlock | ErrorKind::TimedOut => bail!("no reply within {TIMEOUT:?}"),
            _ => Err(error.into()),
        },
    }
}
