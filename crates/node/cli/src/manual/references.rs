//! Generates the tables of `docs/reference` on findings, alerts, metrics, limits and exit codes, and checks that they are current.
//!
//! A table stands between `<!-- Generated: NAME. -->` and `<!-- End. -->`.

mod alerts;
mod limits;

use rivermark_control::SERIES;
use rivermark_control::health::kind_of_refusal;
use rivermark_inspect::status::{Kind, Severity};
use rivermark_server::telemetry::refusals::Cause;

use super::exit_codes::EXIT_CODES;

const UPDATE: &str = "UPDATE_DOCS=1 cargo test -p rivermark --lib";
const BEGIN: &str = "<!-- Generated: ";
const END: &str = "<!-- End. -->";

fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let lines =
        rows.into_iter().map(|row| format!("| {} |\n", row.map(|cell| cell.replace('|', "\\|")).join(" | ")));
    format!("| {} |\n{}|\n{}", header.join(" | "), "|---".repeat(N), lines.collect::<String>())
}

fn severity(severity: Severity) -> String {
    format!("{severity:?}").to_lowercase()
}

fn kinds(topic: &str) -> String {
    let described = Kind::DESCRIPTIONS.iter().filter(|it| it.topic == topic);
    table(
        ["kind", "is a", "meaning"],
        described.map(|it| [format!("`{}`", it.kind.name()), severity(it.severity), it.meaning.to_owned()]),
    )
}

fn refusals() -> String {
    // These have hints that say more.
    let causes = Cause::ALL.iter().filter(|cause| ![Cause::ScriptLimit, Cause::CrossSlot].contains(cause));
    let row = |cause: &Cause| {
        [
            format!("`{}`", kind_of_refusal(*cause)),
            severity(cause.severity()),
            cause.effect().to_owned(),
            cause.advice().to_owned(),
        ]
    };
    table(["kind", "is a", "clients", "what to do"], causes.map(row))
}

fn metrics() -> String {
    table(
        ["series", "type", "meaning"],
        SERIES.iter().map(|it| [format!("`{}`", it.name), it.kind.to_owned(), it.help.to_owned()]),
    )
}

fn exit_codes() -> String {
    let rows = EXIT_CODES.iter().map(|codes| {
        [format!("`{}`", codes.subcommands.join("`, `")), codes.one.to_owned(), codes.two.to_owned()]
    });
    table(["subcommand", "1", "2"], rows)
}

/// Each table with its page and its name.
fn tables() -> Vec<(&'static str, &'static str, String)> {
    let mut tables = vec![
        ("findings", "Refusals", refusals()),
        (
            "alerts",
            "Alerts",
            table(["alert", "severity", "after", "what has happened", "what to do"], alerts::rows()),
        ),
        ("metrics", "Metrics", metrics()),
        ("exit-codes", "Exit codes", exit_codes()),
        ("limits", "Requests and values", limits::requests()),
        ("limits", "Policies", limits::policies()),
        ("limits", "The HTTP port", limits::http()),
    ];
    let topics = Kind::DESCRIPTIONS.chunk_by(|a, b| a.topic == b.topic).map(|kinds| kinds[0].topic);
    tables.extend(topics.map(|topic| ("findings", topic, kinds(topic))));
    tables
}

#[test]
fn the_generated_references_are_up_to_date() {
    for (page, name, table) in tables() {
        let path = format!("{}/../../../docs/reference/{page}.md", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(&path).expect("the page");
        let begin = format!("{BEGIN}{name}. -->\n");
        let (before, rest) = text.split_once(&begin).unwrap_or_else(|| panic!("{page}.md lacks {begin}"));
        let (_, after) = rest.split_once(END).expect("a marker after the table");
        let expected = format!("{before}{begin}\n{table}\n{END}{after}");
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(&path, &expected).expect("docs are writable");
        } else {
            assert!(
                text == expected,
                "the table {name} in docs/reference/{page}.md is stale: run `{UPDATE}`"
            );
        }
    }
}
