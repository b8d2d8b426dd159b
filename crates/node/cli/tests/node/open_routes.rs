//! With a password, the routes that need no login name no key, channel or user.

use std::time::{Duration, Instant};

use rivermark_tests::{Connection, keys};

use crate::process::Server;
use crate::shell::run;
use crate::tools::configured;

const ROUTES: [&str; 4] = ["/v1/status", "/v1/doctor", "/metrics", "/"];
/// Two keys on different shards, a key whose events have a subscriber, a stream, and a user.
const NAMES: [&str; 5] =
    ["{a}session-9f86", "{b}mails-of-ann", "reset-token-5e88", "salaries", "acme-payroll"];

/// Starts a node whose status and metrics have all of [`NAMES`]. The subscriber must stay connected.
fn start(settings: &str) -> (Server, Connection) {
    let (server, _file) = configured(&format!("requirepass = 'hunter2'\n{settings}"));
    let [session, mails, token, stream, user] = NAMES;
    server.perform(&format!(
        "AUTH hunter2
         XADD {stream} * amount 1
         ACL SETUSER {user} on >other +@all ~* &*
         ACL SETUSER support on >third +@read ~{session}"
    ));
    let mut client = Connection::open(server.port).expect("the node listens");
    keys::run(&mut client, &format!("AUTH {user} other"));
    assert!(keys::is_error(&keys::run(&mut client, &format!("SUNION {session} {mails}")), "CROSSSLOT"));
    keys::run(&mut client, &format!("SUBSCRIBE __keyspace@0__:{token}"));
    let deadline = Instant::now() + Duration::from_secs(60);
    while names_for(&server, "default:hunter2") != NAMES {
        assert!(Instant::now() < deadline, "only {:?} are shown", names_for(&server, "default:hunter2"));
        std::thread::sleep(Duration::from_millis(100));
    }
    (server, client)
}

fn names_in(text: &str) -> Vec<&'static str> {
    NAMES.into_iter().filter(|name| text.contains(name)).collect()
}

fn names_for(server: &Server, login: &str) -> Vec<&'static str> {
    names_in(&ROUTES.map(|route| server.get_as(login, route).1).concat())
}

#[test]
fn a_name_is_shown_only_to_a_user_who_may_see_it() {
    let (server, _subscriber) = start("metrics-streams-private = '*'");
    for route in ROUTES {
        let (code, text) = server.get(route);
        assert_eq!((code, names_in(&text)), (200, vec![]), "{route}");
    }
    assert_eq!(names_for(&server, "support:third"), [NAMES[0]]);
    assert_eq!(names_for(&server, "default:guessed"), [""; 0]);

    // Kinds and counts stay open.
    assert!(server.get("/v1/status").1.contains(r#""kind":"crossslot""#));
    server.wait_for_metric(r#"rivermark_cluster_hints{kind="crossslot"} 1"#);

    for command in ["cluster status", "doctor"] {
        let line = format!("rivermark {command} {}", server.address_flag());
        let hidden = run(&line).printed();
        assert!(names_in(&hidden).is_empty() && hidden.contains("RIVERMARK_PASSWORD"), "{hidden}");
        let shown = run(&format!("RIVERMARK_PASSWORD=hunter2 {line}")).printed();
        assert!(shown.contains(NAMES[0]) && !shown.contains("hidden"), "{shown}");
        let refused = run(&format!("RIVERMARK_PASSWORD=of-another-cluster {line}")).printed();
        assert!(names_in(&refused).is_empty() && refused.contains("wrong password"), "{refused}");
    }
}

#[test]
fn the_operator_can_make_names_public_in_the_metrics() {
    let (server, _subscriber) = start("metrics-streams = 'sal*'\nmetrics-users = 'acme-*'");
    assert_eq!(names_in(&server.get("/metrics").1), NAMES[3..]);
    assert_eq!(names_in(&server.get("/v1/status").1), [""; 0]);
}
