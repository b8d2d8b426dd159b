//! The report as JUnit XML, for CI systems. Each finding is a failed test case, and what was not checked is a skipped one.

use askama::Template;
use rivermark_output::printable;

use super::Report;

#[derive(Template)]
#[template(path = "junit.xml")]
struct Suite {
    seconds: u64,
    cases: Vec<Case>,
    output: String,
}

struct Case {
    class: &'static str,
    name: String,
    /// The element: `failure`, `error` or `skipped`. It is empty for a case that passed.
    outcome: &'static str,
    message: String,
    details: String,
}

impl Suite {
    fn count(&self, outcome: &str) -> usize {
        self.cases.iter().filter(|case| case.outcome == outcome).count()
    }
}

/// XML cannot hold most control characters, nor U+FFFE and U+FFFF, even if they are escaped.
fn clean(text: &str) -> String {
    text.replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}")
        .lines()
        .map(|line| printable(line.as_bytes()))
        .collect::<Vec<_>>()
        .join("\n")
}

fn case(class: &'static str, name: &str, outcome: &'static str, message: &str, details: &[String]) -> Case {
    Case { class, name: clean(name), outcome, message: clean(message), details: clean(&details.join("\n")) }
}

impl Report {
    pub(crate) fn junit(&self) -> askama::Result<String> {
        let outcome = if self.rivermark.has_passed() { "" } else { "failure" };
        let mut cases =
            vec![case("rivermark", "promises", outcome, &self.rivermark_verdict(), &self.violations())];
        if self.program.is_some() && self.findings().is_empty() {
            cases.push(case("program", "no findings", "", "", &[]));
        }
        for finding in self.findings() {
            let kind = serde_json::to_value(finding.kind).unwrap_or_default();
            let fix = [format!("Fix: {}", finding.fix.text)].into_iter().chain(finding.fix.command.clone());
            let details: Vec<String> = finding.examples.iter().cloned().chain(fix).collect();
            cases.push(case(
                "program",
                kind.as_str().unwrap_or_default(),
                "failure",
                &finding.summary,
                &details,
            ));
        }
        let limits = self.program_not_checked().iter();
        cases.extend(limits.map(|limit| {
            case("program", limit.split(';').next().unwrap_or_default(), "skipped", limit, &[])
        }));
        Suite {
            seconds: self.duration_ms / 1000,
            cases,
            output: clean(&format!("{}\n\n{self}", self.command)),
        }
        .render()
    }
}

/// For a run without a verdict.
pub fn junit_of_error(message: &str) -> askama::Result<String> {
    Suite { seconds: 0, cases: vec![case("rivermark", "run", "error", message, &[])], output: String::new() }
        .render()
}
