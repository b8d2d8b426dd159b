//! Counts the keys that a restore has created, and collects what it has left out, for its report.

use rivermark_output::gaps::Gaps;
use rivermark_output::result::{self, json};
use rivermark_output::say;

use crate::chain::Policies;
use crate::clock;
use crate::loads::Target;
use crate::report::{Totals, counted};
use crate::restore::policies::PolicyReport;

#[derive(Default)]
pub(crate) struct Restored {
    pub alive: Totals,
    expired: Totals,
    pub(super) policies: PolicyReport,
    pub gaps: Gaps,
}

pub(super) fn has_expired(target: &Target<'_>) -> bool {
    target.listed.outline.deadline.is_some_and(|deadline| deadline <= clock::now())
}

impl Restored {
    pub fn add(&mut self, target: &Target<'_>, policies: &Policies) {
        let totals = if has_expired(target) { &mut self.expired } else { &mut self.alive };
        totals.add_with_policy(target.listed, policies.get(&target.listed.key));
        self.policies.add(target, policies);
    }

    pub fn report(&self, metadata: &str) {
        result::record(
            json!({ "totals": self.alive.json(), "expired": self.expired.streams + self.expired.values }),
        );
        say!("restored {}; {metadata}", self.alive);
        for (count, one, many) in [
            (self.expired.streams, "more stream has", "more streams have"),
            (self.expired.values, "more value has", "more values have"),
        ] {
            if count > 0 {
                say!("{} expired since the backup", counted(count, one, many));
            }
        }
    }
}
