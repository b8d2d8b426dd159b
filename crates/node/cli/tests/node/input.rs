//! Addresses, paths and times, as people give them to the program.

use crate::process::Server;
use crate::shell::run;

/// The command line of each kind of subcommand that connects to a node.
const COMMANDS: [&str; 6] =
    ["streams", "health", "cluster status", "doctor", "cluster rebalance", "backup - >/dev/null"];

#[test]
fn every_subcommand_finds_the_node_in_the_same_ways() {
    let server = Server::start();
    let home = tempfile::tempdir().expect("a directory");
    let port = server.http;
    let home = home.path();
    std::fs::write(home.join("node.toml"), format!("http-address = '127.0.0.1:{port}'")).expect("written");
    for command in COMMANDS {
        for (variables, flags) in [
            (String::new(), format!("--address http://localhost:{port}/")),
            (format!("RIVERMARK_ADDRESS=127.0.0.1:{port}"), String::new()),
            ("RIVERMARK_ADDRESS=redis://other".to_owned(), "--config=~/node.toml".to_owned()),
            ("RIVERMARK_CONFIG='~/node.toml' RIVERMARK_ADDRESS=".to_owned(), String::new()),
        ] {
            run(&format!("HOME={} {variables} rivermark {command} {flags}", home.display())).ends(0, "");
        }
        let refused =
            run(&format!("RIVERMARK_ADDRESS=redis://127.0.0.1:{} rivermark {command}", server.port));
        assert!(refused.code != 0 && refused.err.contains("RIVERMARK_ADDRESS: "), "{refused:?}");
    }
}

#[test]
fn errors_distinguish_an_unreachable_rpc_address_from_a_missing_secret() {
    let [closed] = rivermark_tests::ports::free_ports();
    let server = Server::start_with(&[&format!("--advertise-rpc-address=127.0.0.1:{closed}")]);
    for command in ["backup -", "cluster transfer-leader 1 1"] {
        let failed = run(&format!("rivermark {command} {}", server.address_flag()));
        failed.ends(1, &format!("node 1 at 127.0.0.1:{closed}: "));
        assert!(failed.err.contains("refused") && !failed.err.contains("secret"), "{failed:?}");
    }
    let directory = tempfile::tempdir().expect("a directory");
    let config = directory.path().join("node.toml");
    std::fs::write(&config, "cluster-secret = 'known-only-to-the-node'").expect("written");
    let server = Server::start_with(&[&format!("--config={}", config.display())]);
    run(&format!("rivermark cluster rebalance --config /dev/null {}", server.address_flag()))
        .ends(1, "`cluster-secret`");
}

#[test]
fn a_directory_named_tilde_is_used_only_if_it_exists() {
    let directory = tempfile::tempdir().expect("a directory");
    let in_directory =
        |line: &str| run(&format!("cd {} && export HOME=$PWD/home && {line}", directory.path().display()));
    assert!(
        in_directory("mkdir home && rivermark secret '~/secret'")
            .printed()
            .contains("/home/secret now contains a new")
    );
    let kept = in_directory("mkdir '~' && cp home/secret './~' && rivermark secret '~/secret'").printed();
    assert!(kept.starts_with("~/secret already exists"), "{kept}");
}

#[test]
fn peek_accepts_its_own_timestamps_and_rejects_ambiguous_ones() {
    let server = Server::start();
    server.perform("XADD s 1770631199000 n 1\nXADD s 1770631200000 n 2");
    let peek = |from: &str| run(&format!("rivermark peek s {} --from '{from}'", server.address_flag()));
    for from in ["2026-02-09 10:00:00 UTC", "Mon Feb 9 11:00:00 2026 +0100", "1770631200000"] {
        assert_eq!(peek(from).printed(), "2026-02-09 10:00:00 UTC  1770631200000-0  n=2\n");
    }
    peek("1770631200").ends(2, "Did you mean 2026-02-09T10:00:00Z?");
    peek("20260210").ends(2, "Did you mean 2026-02-10?");
    assert_eq!(peek("20260210-0").printed().lines().count(), 2);
    let (_, page) = server.get("/stream?name=s&to=20260210");
    assert!(page.contains("Did you mean 2026-02-10?"), "{page}");
}

#[test]
fn a_job_that_will_never_be_due_is_shown_to_operators() {
    let server = Server::start_with(&["--metrics-streams=jobs, other"]);
    server.perform("XADD jobs 1 run_at 5\nXADD jobs 2 run_at tomorrow\nXRANGEBYSCORE jobs - +");
    server.wait_for_metric(r#"rivermark_stream_invalid_time_entries{db="db0",stream="jobs"} 1"#);
    run(&format!("rivermark streams {}", server.address_flag())).ends(0, "is not a valid time: 1\n  jobs: 1");
    assert!(server.get("/streams").1.contains("1 invalid time"));
    let (_, page) = server.get("/stream?name=jobs");
    assert!(page.contains("never be due") && page.contains("in its field run_at"), "{page}");
}

#[test]
fn a_user_sees_only_the_streams_of_its_databases() {
    let server = Server::start();
    server.perform("XADD hidden 1 f v\nSELECT 1\nXADD shown 1 f v\nACL SETUSER ann on >pw ~* +@all db=1");
    let as_ann = |line: &str| {
        run(&format!("RIVERMARK_PASSWORD=pw rivermark {line} --user ann {}", server.address_flag()))
    };
    let streams = as_ann("streams").printed();
    assert!(streams.contains("shown") && !streams.contains("hidden"), "{streams}");
    as_ann("peek hidden").ends(1, "there is no stream");
    as_ann("peek shown --db 1").printed();
}
