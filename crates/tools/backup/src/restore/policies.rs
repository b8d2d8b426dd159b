//! Tells what the policies of restored streams will do, or no longer do.

use rivermark_commands::policy::StreamPolicy;
use rivermark_output::{human, printable, say, say_err};

use crate::chain::Policies;
use crate::loads::Target;
use crate::report::{counted, stream_name};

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
        policy.delay_field.as_ref().map(|field| format!("DELAY-FIELD {}", printable(field))),
        policy.gap_error.then(|| "GAP-ERROR 1".to_owned()),
        policy.full_error.then(|| "FULL-ERROR 1".to_owned()),
    ];
    options.into_iter().flatten().reduce(|all, next| format!("{all} {next}"))
}

pub(super) fn report(targets: &[Target<'_>], policies: &Policies) {
    let mut dropped = Vec::new();
    let mut kept = Vec::new();
    let mut importing = Vec::new();
    for target in targets {
        if let Some(options) = retention(target, policies) {
            let lines = if target.drops_retention { &mut dropped } else { &mut kept };
            lines.push(format!("{}: {options}", stream_name(&target.key)));
        }
        if policies.get(&target.listed.key).is_some_and(|policy| policy.is_importing) {
            importing.push(stream_name(&target.key));
        }
    }
    if !dropped.is_empty() {
        // All are listed, because the cluster no longer has their options.
        say!("retention is off in {}. To switch it on again, give XCFGSET these options:", streams(&dropped));
        for line in &dropped {
            say!("  {line}");
        }
    }
    warn(
        &format!(
            "retention applies to {}, and removes within seconds what has become too old since the backup. To keep all entries, restore \
             with --no-retention, after deleting these streams or --into another prefix",
            streams(&kept)
        ),
        &kept,
    );
    warn(
        "the backup was taken during an import. Until you finish it or send XIMPORT END, policies stay suspended in",
        &importing,
    );
}

fn streams(lines: &[String]) -> String {
    counted(lines.len() as u64, "restored stream", "restored streams")
}

fn warn(heading: &str, lines: &[String]) {
    if !lines.is_empty() {
        say_err!("warning: {heading}:");
    }
    for line in lines.iter().take(NAMES_MAX) {
        say_err!("  {line}");
    }
    if lines.len() > NAMES_MAX {
        say_err!("  and {} more", human::count((lines.len() - NAMES_MAX) as u64));
    }
}
