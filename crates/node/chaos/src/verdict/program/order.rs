//! Whether the program handled the jobs of each key in order: by their acknowledgements, and by the order of their results.

use std::collections::{BTreeMap, HashMap};

use rivermark_oracle::key_order::{KeyedJob, overtakings};
use rivermark_oracle::{Operation, Reply};
use rivermark_types::EntryId;

use super::{Case, Finding, FindingKind, ProgramRun, moment};
use crate::recording::{Origin, Outcome, Record, Recording, name};
use crate::verdict::coverage::Generation;
use crate::verdict::fixes;
use crate::verdict::payloads::Attribution;

/// The first and the last position in the stream of results, by the value that names their job.
pub type ResultPositions<'a> = HashMap<&'a str, (u64, u64)>;

#[derive(Default)]
struct Job<'a> {
    digest: Option<&'a str>,
    /// When the program got it.
    received_ns: Vec<u64>,
    acks: Vec<&'a Record>,
    /// Whether XGROUP SETID may have offered it after a later one, which is out of order on purpose.
    is_replayed: bool,
}

impl Job<'_> {
    /// When the last attempt that is known to have ended was acknowledged. An XACK after one without a reply may be a retry.
    fn last_ack_ns(&self, attempts: usize) -> Option<u64> {
        let distinct = 1 + self.acks.iter().take_while(|ack| ack.received().is_some()).count();
        self.acks.iter().take(distinct.min(attempts)).next_back().map(|ack| ack.exchange.sent_ns)
    }
}

pub fn result_positions<'a>(
    recording: &'a Recording,
    generations: &[Generation<'_>],
    run: &ProgramRun<'_>,
) -> ResultPositions<'a> {
    let stream = run.results.map(|stream| name(stream.as_bytes()));
    let of_results = generations.iter().filter(|it| Some(recording.key_name(it.stream)) == stream);
    let mut positions = ResultPositions::new();
    for (position, digest) in (0..).zip(of_results.flat_map(|it| Attribution::of(it).entries.into_values())) {
        if let Some(value) = recording.job_keys.get(digest).and_then(|keys| keys[0].as_deref()) {
            positions.entry(value).or_insert((position, position)).1 = position;
        }
    }
    positions
}

pub fn out_of_order(
    recording: &Recording,
    generation: &Generation<'_>,
    results: &ResultPositions<'_>,
    run: &ProgramRun<'_>,
) -> Vec<Finding> {
    // Redrives bring old jobs back on purpose.
    if recording.policies.has_redrives {
        return Vec::new();
    }
    let of_group = |(group, jobs): (&str, BTreeMap<EntryId, Job<'_>>)| {
        let by_policy = generation.automation.order_field(group);
        let field = recording.order_field.as_ref().or(by_policy)?;
        let key_of = |job: &Job<'_>| recording.order_keys.get(&(job.digest?.to_owned(), field.clone()));
        let jobs: Vec<_> = (jobs.iter().filter(|(_, job)| !job.is_replayed))
            .filter_map(|(id, job)| Some((key_of(job)?, *id, job)))
            .collect();
        let mut cases = by_acknowledgements(&jobs, run);
        cases.extend(by_results(recording, &jobs, results));
        let case = |(later, (earlier, key, job)): (_, Overtaken<'_>)| -> Case {
            let at_ns = job.received_ns.last().copied().unwrap_or(0);
            (
                at_ns,
                format!(
                    "{field} {key}: {later} before {earlier}, last received {}",
                    moment(at_ns, run.faults)
                ),
            )
        };
        let stream = generation.stream;
        let fix = match by_policy == Some(field) {
            true => fixes::finish_within_lease(),
            false => fixes::order_by_key(&recording.key_name(stream), group, field),
        };
        let summary =
            |jobs| format!("{jobs} an earlier one with the same {field} in group {group} of {stream}");
        let cases = cases.into_iter().map(case).collect();
        Finding::new(FindingKind::OutOfOrder, cases, ["job overtook", "jobs overtook"], summary, fix)
    };
    jobs_by_group(generation).into_iter().filter_map(of_group).collect()
}

/// Whether [`out_of_order`] leaves out jobs because of XGROUP SETID.
pub fn has_replayed(generation: &Generation<'_>) -> bool {
    jobs_by_group(generation).values().flat_map(BTreeMap::values).any(|job| job.is_replayed)
}

type Keyed<'a> = (&'a String, EntryId, &'a Job<'a>);
/// The id and the key of a job, and the job.
type Overtaken<'a> = (EntryId, &'a String, &'a Job<'a>);

/// A second worker that acknowledges a job late was still busy with it. If there are results, they show whether that did harm.
fn by_acknowledgements<'a>(jobs: &[Keyed<'a>], run: &ProgramRun<'_>) -> BTreeMap<EntryId, Overtaken<'a>> {
    compare(jobs, |_, job| {
        let attempts = if run.results.is_some() { 1 } else { job.received_ns.len() };
        // An XACK that found nothing pending may be for a dead letter.
        let is_effective = |ack: &&&Record| ack.reply() != Some(&Reply::Count { count: 0 });
        let first = job.acks.first().filter(is_effective)?;
        Some((first.exchange.ended_ns, job.last_ack_ns(attempts)?))
    })
}

fn by_results<'a>(
    recording: &Recording,
    jobs: &[Keyed<'a>],
    results: &ResultPositions<'_>,
) -> BTreeMap<EntryId, Overtaken<'a>> {
    let value_of = |job: &Job<'_>| recording.job_keys.get(job.digest?)?.iter().flatten().next();
    let mut uses = HashMap::<&String, usize>::new();
    for value in jobs.iter().filter_map(|(_, _, job)| value_of(job)) {
        *uses.entry(value).or_default() += 1;
    }
    compare(jobs, |id, job| {
        let by_value = || results.get(value_of(job).filter(|value| uses[value] == 1)?.as_str());
        results.get(&*id.to_string()).or_else(by_value).copied()
    })
}

/// By the job that overtook. `span` gives the times of [`KeyedJob`].
fn compare<'a>(
    jobs: &[Keyed<'a>],
    span: impl Fn(EntryId, &Job<'_>) -> Option<(u64, u64)>,
) -> BTreeMap<EntryId, Overtaken<'a>> {
    let timed = |&(key, id, job): &Keyed<'a>| {
        span(id, job).map(|(begun_by, unfinished_until)| KeyedJob { key, id, begun_by, unfinished_until })
    };
    let mut timed: Vec<_> = jobs.iter().filter_map(timed).collect();
    let job = |id| jobs[jobs.partition_point(|(_, own, _)| *own < id)].2;
    overtakings(&mut timed)
        .into_iter()
        .map(|[earlier, later]| (later.id, (earlier.id, earlier.key, job(earlier.id))))
        .collect()
}

fn jobs_by_group<'a>(generation: &Generation<'a>) -> BTreeMap<&'a str, BTreeMap<EntryId, Job<'a>>> {
    let mut groups = BTreeMap::<&str, BTreeMap<EntryId, Job<'_>>>::new();
    for &record in generation.records.iter().filter(|record| record.exchange.origin == Origin::Program) {
        let Some(jobs) = record.operation.group().map(|group| groups.entry(group).or_default()) else {
            continue;
        };
        match (&record.operation, record.received()) {
            (Operation::Xack { ids, .. }, _) if !matches!(record.outcome, Outcome::Refused(_)) => {
                for id in ids {
                    jobs.entry(*id).or_default().acks.push(record);
                }
            }
            (_, Some(Reply::Deliveries { entries } | Reply::Claimed { entries, .. })) => {
                for entry in entries.iter().filter(|entry| entry.payload.is_some()) {
                    let job = jobs.entry(entry.id).or_default();
                    job.digest = entry.payload.as_deref();
                    job.received_ns.push(record.exchange.ended_ns);
                }
            }
            _ => {}
        }
    }
    for (group, jobs) in &mut groups {
        mark_replayed(generation, group, jobs);
    }
    groups
}

/// Marks the jobs that were delivered after an XGROUP SETID, although they or later ones had been delivered before it.
fn mark_replayed(generation: &Generation<'_>, group: &str, jobs: &mut BTreeMap<EntryId, Job<'_>>) {
    let own = || generation.records.iter().filter(|record| record.operation.group() == Some(group));
    let last_id = |read: &Record| match read.reply()? {
        Reply::Deliveries { entries } => entries.iter().map(|entry| entry.id).max(),
        _ => None,
    };
    let delivered_before =
        greatest_before(own().filter_map(|read| Some((read.exchange.sent_ns, last_id(read)?))));
    let seeks = own().filter(|record| matches!(record.operation, Operation::XgroupSetid { .. }));
    let replayed_before = greatest_before(
        seeks.filter_map(|seek| Some((seek.exchange.sent_ns, delivered_before(seek.exchange.ended_ns)?))),
    );
    for (id, job) in jobs {
        job.is_replayed = job.received_ns.iter().any(|at_ns| replayed_before(*at_ns) >= Some(*id));
    }
}

/// The greatest of these ids before a time.
fn greatest_before(timed: impl Iterator<Item = (u64, EntryId)>) -> impl Fn(u64) -> Option<EntryId> {
    let mut timed: Vec<_> = timed.collect();
    timed.sort_unstable();
    for at in 1..timed.len() {
        timed[at].1 = timed[at].1.max(timed[at - 1].1);
    }
    move |before_ns| timed[..timed.partition_point(|(at_ns, _)| *at_ns < before_ns)].last().map(|(_, id)| *id)
}

#[cfg(test)]
mod tests {
    use super::super::check_program;
    use super::*;
    use crate::recording::script::{final_state, record_into};

    const ORDERED: &str = "XGROUP SETPOLICY s g ACKWAIT 100 ORDERFIELD k => +OK";

    fn read(id: u64, key: &str) -> String {
        format!("XREADGROUP GROUP g c STREAMS s > => [[s [[{id}-0 [k {key} n {id}]]]]]")
    }

    fn found(order_field: Option<&str>, results: Option<&str>, steps: &[&str]) -> Option<String> {
        let mut recording = Recording::new(None, results.map(|_| "job".to_owned()));
        recording.order_field = order_field.map(str::to_owned);
        let run = ProgramRun { results, ..ProgramRun::default() };
        let findings = check_program(&record_into(recording, &steps.join(";")), &final_state("", ""), &run);
        findings
            .iter()
            .find(|finding| finding.kind == FindingKind::OutOfOrder)
            .map(|finding| format!("{finding:?}"))
    }

    #[test]
    fn parallel_workers_are_told_to_set_an_order_field() {
        let ack_1 = "XACK s g 1-0 => :1";
        let ack_2 = "XACK s g 2-0 => :1";
        let finding =
            found(Some("k"), None, &[&read(1, "a"), &read(2, "a"), ack_2, ack_1]).expect("a finding");
        assert!(finding.contains("k a: 2-0 before 1-0") && finding.contains("ORDERFIELD k"), "{finding}");
        assert_eq!(found(Some("k"), None, &[&read(1, "a"), &read(2, "a"), ack_1, ack_2]), None);
        assert_eq!(found(Some("k"), None, &[&read(1, "a"), &read(2, "b"), ack_2, ack_1]), None);
        assert_eq!(found(None, None, &[&read(1, "a"), &read(2, "a"), ack_2, ack_1]), None);
    }

    #[test]
    fn only_the_jobs_that_setid_offers_again_are_left_out() {
        let [one, two, three] = [1, 2, 3].map(|id| read(id, "a"));
        let seek = "XGROUP SETID s g 0 => +OK";
        let [ack_1, ack_2, ack_3] = [1, 2, 3].map(|id| format!("XACK s g {id}-0 => :1"));
        let is_found = |steps: &[&str]| found(Some("k"), None, steps).is_some();
        assert!(is_found(&[seek, &one, &two, &ack_2, &ack_1]));
        assert!(is_found(&[&one, &ack_1, seek, &one, &ack_1, &two, &three, &ack_3, &ack_2]));
        assert!(!is_found(&[&one, &ack_1, &two, &ack_2, seek, &one, &ack_1]));
    }

    #[test]
    fn a_second_attempt_that_ends_after_the_next_job_is_found_and_a_retried_ack_is_not() {
        let with = |first_ack| {
            let one = read(1, "a");
            let two = read(2, "a");
            found(
                None,
                None,
                &[ORDERED, &one, &one, first_ack, &two, "XACK s g 2-0 => :1", "XACK s g 1-0 => :0"],
            )
        };
        assert!(with("XACK s g 1-0 => :1").is_some_and(|finding| finding.contains("ACKWAIT")));
        assert_eq!(with("XACK s g 1-0 => ?"), None);
    }

    #[test]
    fn results_show_work_that_followed_its_ack() {
        let with = |jobs: [u64; 2]| {
            let [first, second] = [0, 1].map(|at| format!("XADD r * job {}-0 => {}-0", jobs[at], at + 1));
            let steps = [
                ORDERED,
                &read(1, "a"),
                "XACK s g 1-0 => :1",
                &read(2, "a"),
                "XACK s g 2-0 => :1",
                &first,
                &second,
            ];
            found(None, Some("r"), &steps)
        };
        assert_eq!((with([1, 2]).is_some(), with([2, 1]).is_some()), (false, true));
    }
}
