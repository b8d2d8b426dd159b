//! The commands that came with Redis 8.2 to 8.8.

use rand::RngExt;

use super::Generator;

/// Ids after this one do not come from the clock, and their idempotent ids never expire.
const FUTURE_MS: &str = "99999999999999";

/// Once Redis has read one stream's history, it ignores CLAIM for the later streams. Rivermark does not.
pub(super) fn drop_claim_after_history(command: &mut Vec<String>) {
    let position = |name: &str| command.iter().position(|word| word == name);
    let (Some(claim), Some(streams)) = (position("CLAIM"), position("STREAMS")) else { return };
    let ids = &command[command.len() - (command.len() - streams - 1) / 2..];
    if ids.windows(2).any(|pair| pair[0] != ">" && pair[1] == ">") {
        command.drain(claim..claim + 2);
    }
}

impl Generator<'_> {
    pub(super) fn references(&mut self) -> Option<String> {
        self.chance(0.6).then(|| self.pick(&["KEEPREF", "DELREF", "ACKED", "ACKED"]))
    }

    /// Appends the block of ids, with each option before or after it.
    fn with_ids(
        &mut self,
        mut command: Vec<String>,
        options: impl IntoIterator<Item = String>,
    ) -> Vec<String> {
        let ids = self.ids();
        let mut tail = format!("IDS {} {}", ids.len(), ids.join(" "));
        for option in options {
            tail = if self.chance(0.5) { format!("{option} {tail}") } else { format!("{tail} {option}") };
        }
        command.extend(self.words(&tail));
        command
    }

    /// XDELEX or XACKDEL.
    pub(super) fn deletion_with_references(&mut self) -> Vec<String> {
        let command = if self.chance(0.5) {
            vec!["XDELEX".to_owned(), self.key()]
        } else {
            vec!["XACKDEL".to_owned(), self.key(), self.group()]
        };
        let references = self.references();
        self.with_ids(command, references)
    }

    pub(super) fn xnack(&mut self) -> Vec<String> {
        let command =
            vec!["XNACK".to_owned(), self.key(), self.group(), self.pick(&["SILENT", "FAIL", "FATAL"])];
        let options = [self.pick(&["", "FORCE"]), self.pick(&["", "", "RETRYCOUNT 5"])];
        self.with_ids(command, options)
    }

    /// A command about idempotent ids, on two keys that no other commands use.
    pub fn idempotent_command(&mut self) -> Vec<String> {
        let tag = if self.tagged { "{t}" } else { "" };
        let key = format!("{tag}{}", self.pick(&["once", "once", "copy"]));
        let number = self.random.random_range(0..4);
        let value = self.pick(&["1", "2"]);
        let text = match self.random.random_range(0..12) {
            0..3 => return self.words(&format!("XADD {tag}once {FUTURE_MS}-* f v")),
            3..6 => {
                format!("XADD {key} NOMKSTREAM IDMP {} {number} * f {value}", self.pick(&["p", "p", "q"]))
            }
            6 => format!(
                "XADD {key} NOMKSTREAM IDMPAUTO p * {}",
                self.pick(&["f 1 g 2", "g 2 f 1", "f 2 g 1"])
            ),
            7 => format!("XIDMPRECORD {key} r {value} {FUTURE_MS}-{number}"),
            8 => format!(
                "XCFGSET {key} {} {}",
                self.pick(&["", "IDMP-DURATION 200"]),
                self.pick(&["", "IDMP-MAXSIZE 2", "IDMP-MAXSIZE 100"])
            ),
            9 => format!("COPY {tag}once {tag}copy REPLACE"),
            _ => format!("XINFO STREAM {key}"),
        };
        let mut command = self.words(&text);
        // Without NOMKSTREAM, a stream could begin with an id from the clock.
        self.maybe_corrupt(&mut command, 3);
        command
    }
}
