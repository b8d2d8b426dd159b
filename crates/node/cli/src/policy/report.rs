//! Formats policies. Values are printed whole, as the flags of `policy set` accept them.

use rivermark_inspect::policy::{
    DefaultPolicies, DefaultPolicyRow, GroupPolicyRow, KeyQueue, Options, PolicyOption, PolicyReport,
};
use rivermark_output::human::{count, duration, utc};

use crate::inspect::table::stream_name;
use crate::table::{Table, or_unknown};

const SUSPENDED: &str = "Policies are suspended until the restore or import ends, or the damaged entries are restored or trimmed. \
                         During an import, groups with orderfield or filter refuse readers.";

pub fn of_group(report: &PolicyReport, row: &GroupPolicyRow) -> String {
    let state = match (&row.options, row.paused_until) {
        (None, _) => " has no policy".to_owned(),
        (_, Some(until)) => format!(" is paused until {}", time(until, report.now)),
        _ => String::new(),
    };
    let mut parts = vec![format!("Group {} of {}{state}", row.group, stream_name(&report.stream, report.db))];
    if report.is_suspended {
        parts.push(SUSPENDED.to_owned());
    }
    if let Some(policy) = &row.options {
        parts.push(options(policy));
        let next = or_unknown(row.next_due_at.map(|at| time(at, report.now)));
        let now = [count(row.leased), count(row.waiting), count(row.ready), next];
        parts.push(Table::new(["LEASED", "WAITING", "READY", "NEXT DUE"], 0, [now].into_iter()).to_string());
        let full =
            if row.is_queue_full { ". That is maxqueued, so the group reads no new entries" } else { "" };
        let queued = format!("Queued behind an entry of their key: {}{full}", count(row.queued));
        parts.extend(policy.order().map(|_| queued));
        if !row.longest_queues.is_empty() {
            parts.push(queues(&row.longest_queues));
        }
        for (option, entries) in [("order", row.without_order_field), ("filter", row.without_filter_field)] {
            if entries > 0 {
                parts.push(format!("Entries without the field of the {option}: {}", count(entries)));
            }
        }
        parts.extend(row.mismatch.map(|mismatch| format!("{}\n{}", mismatch.effect(), mismatch.advice())));
    }
    let totals = [Some(row.redelivered), Some(row.dead_lettered), Some(row.owed), Some(row.lost), row.missed];
    let totals = [totals.map(|total| or_unknown(total.map(count)))].into_iter();
    parts.push(
        Table::new(["REDELIVERED", "DEAD-LETTERED", "IN TRANSIT", "LOST", "MISSED"], 0, totals).to_string(),
    );
    parts.extend(row.account.map(|account| {
        let ends: Vec<_> =
            account.parts().map(|(name, number)| format!("{} {name}", count(number))).collect();
        format!("Account: {} offered = {}", count(account.offered), ends.join(" + "))
    }));
    parts.join("\n\n")
}

fn queues(longest: &[KeyQueue]) -> String {
    let cells = |KeyQueue { key, queued, first_id, first }: &KeyQueue| {
        let [key, consumer] =
            [key, &first.consumer].map(|text| or_unknown(text.as_ref().map(ToString::to_string)));
        [
            key,
            first_id.to_string(),
            consumer,
            first.deliveries.map_or_else(|| "parked".to_owned(), count),
            count(*queued),
        ]
    };
    Table::new(["KEY", "HELD UP BY", "CONSUMER", "DELIVERIES", "QUEUED"], 3, longest.iter().map(cells))
        .to_string()
}

pub fn of_stream(report: &PolicyReport) -> String {
    let mut parts = vec![format!("Stream {}", stream_name(&report.stream, report.db))];
    if report.is_suspended {
        parts.push(SUSPENDED.to_owned());
    }
    parts.push(options(&report.options.with_all(PolicyOption::OF_STREAM)));
    let next = or_unknown(report.next_due_at.map(|at| time(at, report.now)));
    let totals = [[count(report.delayed), count(report.lost), next]].into_iter();
    parts.push(Table::new(["DELAYED", "LOST", "NEXT DUE"], 0, totals).to_string());
    let cells = |row: &GroupPolicyRow| {
        let policy = match (&row.options, row.paused_until) {
            (None, _) => "none",
            _ if report.is_suspended => "suspended",
            (_, None) => "active",
            (_, Some(_)) => "paused",
        };
        let [leased, waiting, ready, letters, queued] =
            [row.leased, row.waiting, row.ready, row.dead_lettered, row.queued]
                .map(|number| or_unknown(row.options.as_ref().map(|_| count(number))));
        [row.group.to_string(), policy.to_owned(), leased, waiting, ready, letters, queued]
    };
    let header = ["GROUP", "POLICY", "LEASED", "WAITING", "READY", "DEAD-LETTERED", "QUEUED"];
    let groups = Table::new(header, 2, report.groups.iter().map(cells));
    if !groups.is_empty() {
        parts.push(groups.for_stdout());
    }
    if report.groups_left_out > 0 {
        parts.push(format!("({} more groups)", count(report.groups_left_out)));
    }
    parts.join("\n\n")
}

pub fn of_defaults(defaults: &DefaultPolicies) -> String {
    if defaults.rows.is_empty() {
        return "There are no default policies.".to_owned();
    }
    let cells = |row: &DefaultPolicyRow| {
        let options = row.options.summary().into_iter().map(|(name, value)| format!("{name}={value}"));
        [row.pattern.to_string(), options.collect::<Vec<_>>().join(" ")]
    };
    Table::new(["PATTERN", "OPTIONS"], 2, defaults.rows.iter().map(cells)).to_string()
}

fn options(options: &Options) -> String {
    let rows = options.0.iter().map(|(option, value)| [option.name().to_owned(), option.show(value)]);
    Table::new(["OPTION", "VALUE"], 2, rows).to_string()
}

fn time(at: u64, now: u64) -> String {
    format!("{} UTC (in {})", utc(at), duration(at.saturating_sub(now)))
}
