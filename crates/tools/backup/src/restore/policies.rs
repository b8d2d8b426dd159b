//! Tells what the policies of restored streams will do, or no longer do.

use rivermark_commands::policy::StreamPolicy;
use rivermark_output::shell::redis_word;
use rivermark_output::{say, say_err};

use crate::chain::Policies;
use crate::loads::Target;
use crate::report::{SomeNames, counted, stream_name};

/// How many streams a warning names.
const NAMES_MAX: usize = 20;

/// The options of XCFGSET by which a stream removes entries, if it has any.
pub(super) fn retention(target: &Target<'_>, policies: &Policies) -> Option<String> {
    let StreamPolicy { retain_age_s, retain_bytes, removes_acked, .. } =
        policies.get(&target.listed.key)?.options;
    let options = [
        (retain_age_s > 0).then(|| format!("RETAIN-AGE {retain_age_s}")),
        (retain_bytes > 0).then(|| format!("RETAIN-BYTES {retain_bytes}")),
        removes_acked.then(|| "RETAIN-ACKED 0".to_owned()),
    ];
    options.into_iter().flatten().reduce(|all, next| format!("{all} {next}"))
}

pub(super) fn all_options(target: &Target<'_>, policies: &Policies) -> Option<String> {
    let policy = &policies.get(&target.listed.key)?.options;
    let options = [
        retention(target, policies),
        policy.delay_field.as_ref().map(|field| format!("DELAY-FIELD {}", redis_word(field))),
        policy.gap_error.then(|| "GAP-ERROR 1".to_owned()),
        policy.full_error.then(|| "FULL-ERROR 1".to_owned()),
    ];
    options.into_iter().flatten().reduce(|all, next| format!("{all} {next}"))
}

pub(super) struct PolicyReport {
    /// All are listed, because the cluster no longer has their options.
    dropped: Vec<String>,
    kept: SomeNames,
    importing: SomeNames,
}

impl Default for PolicyReport {
    fn default() -> Self {
        Self {
            dropped: Vec::new(),
            kept: SomeNames::up_to(NAMES_MAX),
            importing: SomeNames::up_to(NAMES_MAX),
        }
    }
}

impl PolicyReport {
    pub fn add(&mut self, target: &Target<'_>, policies: &Policies) {
        if let Some(options) = retention(target, policies) {
            let line = || format!("{}: {options}", stream_name(&target.key));
            if target.drops_retention { self.dropped.push(line()) } else { self.kept.add(line) }
        }
        if policies.get(&target.listed.key).is_some_and(|policy| policy.is_importing) {
            self.importing.add(|| stream_name(&target.key));
        }
    }

    pub fn report(&self) {
        if !self.dropped.is_empty() {
            say!(
                "retention is off in {}. To switch it on again, give XCFGSET these options:",
                streams(self.dropped.len() as u64)
            );
            for line in &self.dropped {
                say!("  {line}");
            }
        }
        warn(
            &format!(
                "retention applies to {}, and removes within seconds what has become too old since the backup. To keep all entries, restore \
                 with --no-retention, after deleting these streams or --into another prefix",
                streams(self.kept.count)
            ),
            &self.kept,
        );
        warn(
            "the backup was taken during an import. Until you finish it or send XIMPORT END, policies stay suspended in",
            &self.importing,
        );
    }
}

fn streams(count: u64) -> String {
    counted(count, "restored stream", "restored streams")
}

fn warn(heading: &str, streams: &SomeNames) {
    if streams.count > 0 {
        say_err!("warning: {heading}:");
    }
    for line in streams.names.iter().chain(&streams.rest()) {
        say_err!("  {line}");
    }
}
