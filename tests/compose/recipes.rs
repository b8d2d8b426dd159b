//! Every line of `docs/getting-started/docker-compose.md` runs, and has the effect that the page describes. They
//! share one cluster, because starting containers takes most of the time.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rivermark_tests::cluster::{http_get, text_of};
use rivermark_tests::compose::{SERVICES, SPARE};
use rivermark_tests::{Compose, Connection, Reply};
use serde_json::Value;

use crate::compose::page::Page;
use crate::compose::{ROUTER, add, image};

const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn the_lines_of_the_manual_do_what_it_says() {
    let compose = Compose::prepare(&image(), None);
    let mut page = Page::read(&compose);
    // `cargo xtask test` has made the image with this command, under another name.
    assert_eq!(page.take("xtask"), format!("cargo xtask image && {}", page.lines[0]));
    page.run("RIVERMARK_SHARDS");
    compose.wait_until_healthy(&SERVICES);
    // This recreates the containers without the variable. The cluster keeps its three shards.
    page.run("compose up");
    compose.wait_until_healthy(&SERVICES);
    wait_for_status(&compose, "there are three shards", |status| list(&status["shards"]).len() == 4);
    page.run("XADD");
    assert_eq!(length(&compose, 2, "orders"), 1);

    clients_get_addresses_that_they_can_reach(&compose, &page);
    operate(&compose, &mut page);
    inject_faults(&compose, &mut page);
    add_and_remove_a_node(&compose, &mut page);
    assert!(page.run("reshard").contains("the cluster has 2 stream shards"));
    assert_eq!(length(&compose, ROUTER, "orders"), 4);
    undo_a_flush(&compose, &mut page);

    page.run("down");
    let has_data = |page: &Page<'_>| page.output("docker volume inspect rivermark_node-1").status.success();
    assert!(has_data(&page) && Connection::open(compose.port(0)).is_err());
    let chaos = page.take("chaos").replace("--duration 1m", "--duration 3s --faults none");
    page.succeeds(&chaos);
    assert!(std::fs::read_to_string(page.path("chaos.html")).expect("a report").contains("<html"));
    page.run("down --volumes");
    assert!(!has_data(&page));

    one_container(&compose, &mut page);
    assert_eq!(page.lines, [""; 0], "these lines have no test");
}

fn clients_get_addresses_that_they_can_reach(compose: &Compose, page: &Page<'_>) {
    let published: BTreeSet<String> =
        (0..3).map(|node| format!("127.0.0.1:{}", compose.port(node))).collect();
    for service in 0..=ROUTER {
        let nodes = text_of(&ask(compose, service, "CLUSTER NODES"));
        let addresses = nodes.lines().filter_map(|line| line.split([' ', '@']).nth(1)).map(str::to_owned);
        assert_eq!(addresses.collect::<BTreeSet<_>>(), published);
    }
    let master = ask(compose, 0, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster");
    assert!(
        published.contains(&master.items().iter().map(text_of).collect::<Vec<_>>().join(":")),
        "{master:?}"
    );

    // A cluster client, which connects to the leaders at the addresses that it is given.
    let bench = "bench --cluster --shape 1x1 --rate 50 --seconds 1 --warm-up-seconds 0 --rounds 1 --target";
    page.succeeds(&format!("rivermark {bench} host=127.0.0.1:6379"));
    page.succeeds(&format!("docker compose exec -T router /rivermark {bench} network=node-1:6379"));

    let console = http_get(compose.http_port(0), "/streams").expect("the console");
    assert!(console.contains(&format!("//127.0.0.1:{}/", compose.http_port(1))), "{console}");
}

fn operate(compose: &Compose, page: &mut Page<'_>) {
    wait_for_status(compose, "the cluster is healthy", |status| status["healthy"] == true);
    assert!(page.run("cluster status").contains("healthy"));
    let refused = page.output("rivermark backup refused.backup");
    let reason = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && reason.contains("RIVERMARK_CLUSTER_SECRET"), "{reason}");

    page.run("export");
    assert!(page.run("transfer-leader 1 3").contains("node 3 leads shard 1"));
    page.run("doctor");
    page.run("rivermark backup orders");
    page.run("rivermark restore");
    assert_eq!(length(compose, 1, "restored:orders"), 1);
    page.run("from-container");
    assert!(page.succeeds("rivermark backup --verify from-container.backup").contains("restored:orders"));
    page.run("--into copy:");
    assert_eq!(length(compose, 1, "copy:orders"), 1);
}

fn inject_faults(compose: &Compose, page: &mut Page<'_>) {
    let faults = [("kill", "start", 1), (" pause", "unpause", 1), ("disconnect", "network connect", 2)];
    for ((inject, heal, node), entries) in faults.into_iter().zip(2..) {
        page.run(inject);
        wait_for_status(compose, inject, |status| {
            let is_led = |shard: &Value| shard["leader"].as_u64().is_some_and(|id| id != u64::from(node) + 1);
            status["nodes"][usize::from(node)]["reachable"] == false
                && list(&status["shards"]).iter().all(is_led)
        });
        add(&mut compose.connect(ROUTER), entries);
        page.run(heal);
        wait_for_status(compose, heal, |status| status["healthy"] == true);
        wait_until("the node serves the host", || {
            let reply = Connection::open(compose.port(node)).and_then(|mut c| c.command(&["XLEN", "orders"]));
            reply.is_ok_and(|reply| reply == Reply::Integer(entries))
        });
    }
}

fn add_and_remove_a_node(compose: &Compose, page: &mut Page<'_>) {
    let holds_replicas = |status: &Value| {
        list(&status["shards"])
            .iter()
            .flat_map(|shard| list(&shard["replicas"]))
            .any(|replica| replica["node"] == 4)
    };
    page.run("up -d --wait node-4");
    compose.wait_until_healthy(&["node-4"]);
    page.run("add-node");
    page.run("rebalance");
    wait_for_status(compose, "the spare has replicas", holds_replicas);
    let inside = page.succeeds("docker compose exec -T node-1 /rivermark cluster status");
    assert!(inside.contains("node-4:16379") && !inside.contains("127.0.0.1"), "{inside}");
    wait_until("the spare is ready", || http_get(compose.http_port(SPARE), "/readyz").is_ok());
    assert_eq!(length(compose, SPARE, "orders"), 4);

    for line in ["remove-node", "rm --stop", "volume rm"] {
        page.run(line);
    }
    wait_for_status(compose, "the spare is gone", |status| {
        status["healthy"] == true && list(&status["nodes"]).len() == 3 && !holds_replicas(status)
    });
    page.succeeds("rivermark doctor");
}

fn undo_a_flush(compose: &Compose, page: &mut Page<'_>) {
    page.run("up -d archive");
    wait_until("the archive has a point", || compose.logs("archive").contains("the archive is complete"));
    assert!(!ask(compose, ROUTER, "FLUSHALL").is_error());
    page.run("--before-flush");
    assert_eq!(length(compose, ROUTER, "orders"), 4);
}

fn one_container(compose: &Compose, page: &mut Page<'_>) {
    page.run("docker run");
    compose.wait_until_healthy(&["dev"]);
    wait_until("all nodes are ready", || compose.logs("dev").lines().any(|line| line == "ready"));
    add(&mut compose.connect(0), 0);
    assert_eq!(length(compose, 2, "orders"), 1);
    wait_until("the console shows the stream", || {
        http_get(compose.http_port(0), "/streams").is_ok_and(|console| console.contains(">orders<"))
    });
    page.run("dev.backup");
    assert!(page.succeeds("rivermark backup --verify dev.backup").contains("orders"));
    page.run("docker stop");
    assert_eq!(page.succeeds("docker inspect --format '{{.State.ExitCode}}' rivermark-dev").trim(), "0");
}

fn ask(compose: &Compose, service: u16, line: &str) -> Reply {
    compose.connect(service).command(&line.split(' ').collect::<Vec<_>>()).expect("an answer")
}

fn length(compose: &Compose, service: u16, stream: &str) -> i64 {
    match ask(compose, service, &format!("XLEN {stream}")) {
        Reply::Integer(length) => length,
        other => panic!("{other:?}"),
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

fn wait_for_status(compose: &Compose, what: &str, holds: impl Fn(&Value) -> bool) {
    wait_until(what, || {
        let status = http_get(compose.http_port(0), "/v1/status");
        status.is_ok_and(|text| holds(&serde_json::from_str(&text).expect("JSON")))
    });
}

fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        std::thread::sleep(Duration::from_millis(200));
    }
}
