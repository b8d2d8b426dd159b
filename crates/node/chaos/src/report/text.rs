//! The report for a terminal. The verdict comes last there, where the output ends.

use std::fmt::{self, Formatter};

use super::Report;

const WIDTH: usize = 100;

impl fmt::Display for Report {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if !self.faults.is_empty() {
            writeln!(
                f,
                "{:>8}  {:<19} {:<4} {:>8} {:>14} {:>7}",
                "AT", "FAULT", "NODE", "LASTED", "LONGEST STALL", "FAILED"
            )?;
            for row in &self.faults {
                let start = row.start();
                let target = row.target();
                let length = row.length();
                let stall = row.stall();
                let remark = if row.waited_for_node { "  waited for the node" } else { "" };
                writeln!(
                    f,
                    "{start:>8}  {:<19} {target:<4} {length:>8} {stall:>14} {:>7}{remark}",
                    row.fault, row.failed
                )?;
            }
            writeln!(f)?;
        }
        for note in self.stall_advice().into_iter().chain(self.all_notes()) {
            paragraph(f, "Note: ", &note)?;
        }
        let word = |has_passed: bool| if has_passed { "passed" } else { "FAILED" };
        paragraph(
            f,
            "Rivermark: ",
            &format!("{}. {}", word(self.rivermark.has_passed()), self.rivermark_verdict()),
        )?;
        for violation in &self.violations() {
            writeln!(f, "  - {violation}")?;
        }
        if self.program.is_some() {
            paragraph(
                f,
                "Program:   ",
                &format!("{}. {}", word(self.findings().is_empty()), self.program_verdict()),
            )?;
        }
        for error in self.error_replies() {
            paragraph(f, "  Error replies: ", &error)?;
        }
        for limit in self.program_not_checked() {
            paragraph(f, "  Not checked: ", &format!("{limit}."))?;
        }
        for (number, finding) in (1..).zip(self.findings()) {
            writeln!(f, "\n{number}. {}.", finding.summary)?;
            for example in finding.examples.iter().take(3) {
                writeln!(f, "   - {example}")?;
            }
            paragraph(f, "   Fix: ", &finding.fix.text)?;
            if let Some(command) = &finding.fix.command {
                writeln!(f, "        {command}")?;
            }
        }
        writeln!(f, "\n{}.", self.headline())
    }
}

/// Wraps text at spaces, with a hanging indent.
fn paragraph(f: &mut Formatter<'_>, label: &str, text: &str) -> fmt::Result {
    let mut line = label.to_owned();
    for word in text.split(' ') {
        if line.len() > label.len() && line.chars().count() + word.chars().count() > WIDTH {
            writeln!(f, "{}", line.trim_end())?;
            line = " ".repeat(label.len());
        }
        line.extend([word, " "]);
    }
    writeln!(f, "{}", line.trim_end())
}
