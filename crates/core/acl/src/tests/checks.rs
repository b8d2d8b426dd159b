//! Tests which commands a user may run.

use crate::{Denial, Permissions};
use rivermark_protocol::Request;
use rivermark_protocol::commands::{resolve, table};
use rivermark_types::DatabaseIndex;

use crate::tests::changes::user;

fn verdict(rules: &str, line: &str) -> Result<(), Denial> {
    verdict_in(0, rules, line)
}

fn verdict_in(database: u8, rules: &str, line: &str) -> Result<(), Denial> {
    let request = Request::from_arguments(line.split(' '));
    let spec = resolve(&request).unwrap_or_else(|error| panic!("{line}: {error}"));
    Permissions::of(&user(rules)).check(spec, &request, DatabaseIndex::new(database).expect("a database"))
}

fn allow(rules: &str, lines: &[&str]) {
    for line in lines {
        assert_eq!(verdict(rules, line), Ok(()), "[{rules}] {line}");
    }
}

fn deny(rules: &str, lines: &[&str]) {
    for line in lines {
        assert_eq!(verdict(rules, line), Err(Denial::Command), "[{rules}] {line}");
    }
}

fn deny_key(rules: &str, index: usize, lines: &[&str]) {
    for line in lines {
        assert_eq!(verdict(rules, line), Err(Denial::Key(index)), "[{rules}] {line}");
    }
}

#[test]
fn commands_subcommands_and_categories() {
    allow("+xadd ~*", &["XADD k * f v", "xadd k 1 f v"]);
    deny("+xadd ~*", &["XLEN k", "PING", "CONFIG GET x"]);
    allow("+config|get", &["CONFIG GET x"]);
    deny("+config|get", &["CONFIG SET a b", "CONFIG RESETSTAT"]);
    allow("+config -config|set", &["CONFIG GET x"]);
    deny("+config -config|set", &["CONFIG SET a b"]);
    allow("+@stream ~*", &["XADD k * f v", "XGROUP CREATE k g $", "XREAD STREAMS k 0"]);
    deny("+@stream ~*", &["DEL k", "EXPIRE k 1"]);
    allow("+@all -@dangerous ~*", &["XADD k * f v", "DEL k"]);
    deny("+@all -@dangerous ~*", &["FLUSHALL", "CONFIG SET a b", "ACL LIST", "KEYS *"]);
    allow("+@read -xlen ~*", &["XRANGE k - +"]);
    deny("+@read -xlen ~*", &["XLEN k", "XADD k * f v"]);
    allow("-xlen +@read ~*", &["XLEN k"]);
}

#[test]
fn a_container_in_a_category_includes_its_subcommands() {
    // As in Redis: `config` is slow, so `+@slow` allows CONFIG SET.
    allow("+@slow", &["CONFIG SET a b"]);
    deny("+@slow -@admin", &["CONFIG SET a b"]);
}

#[test]
fn a_first_argument_can_be_allowed() {
    allow("+select|1 +select|two", &["SELECT 1", "SELECT TWO"]);
    deny("+select|1", &["SELECT 0", "SELECT 11"]);
    allow("+select +select|1", &["SELECT 0"]);
    deny("+select|1 -select", &["SELECT 1"]);
    deny("+client|id", &["CLIENT GETNAME"]);
}

#[test]
fn auth_and_quit_need_no_permission() {
    allow("", &["AUTH u p", "HELLO 3", "QUIT", "RESET"]);
    deny("", &["PING", "ACL WHOAMI"]);
}

#[test]
fn every_key_must_match_a_pattern_with_the_right_access() {
    allow("+@all ~a* ~b", &["XADD a1 * f v", "DEL a b abc"]);
    deny_key("+@all ~a* ~b", 2, &["DEL a c b"]);
    allow("+@all %R~r %W~w", &["XRANGE r - +", "XADD w * f v", "DEL w"]);
    deny_key("+@all %R~r %W~w", 1, &["XRANGE w - +", "XADD r * f v", "DEL r"]);
    // These commands neither read nor change the value, so any matching pattern is sufficient.
    allow("+@all %R~r %W~w", &["XLEN r", "XLEN w", "EXISTS r w", "TYPE w"]);
    deny_key("+@all %R~r %W~w", 1, &["XLEN x"]);
    allow("+@all %R~r", &["XREAD COUNT 1 STREAMS r r 0 0", "XREADGROUP GROUP g c STREAMS r >"]);
    deny_key("+@all %R~r", 3, &["XREAD STREAMS r w 0 0"]);
    deny_key("+@all %R~r", 5, &["XREADGROUP GROUP streams c STREAMS w >"]);
    deny_key("+@all %R~r", 7, &["XREADGROUP COUNT 1 GROUP g c STREAMS w >"]);
    allow("+@all ~a", &["KEYS *", "PING", "DBSIZE"]);
}

#[test]
fn the_source_and_the_destination_are_treated_differently() {
    allow("+@all %R~from %W~to", &["COPY from to"]);
    deny_key("+@all %R~from %W~to", 1, &["COPY to from", "RENAME from to"]);
    deny_key("+@all %R~from %W~to", 2, &["COPY from from"]);
    allow("+@all ~from %W~to", &["RENAME from to"]);
    deny_key("+@all ~from %R~to", 2, &["RENAME from to"]);
}

#[test]
fn selectors_are_independent() {
    let rules = "+xlen ~a (+xadd ~b) (+xadd +del %W~c)";
    allow(rules, &["XLEN a", "XADD b * f v", "XADD c * f v", "DEL c"]);
    deny_key(rules, 1, &["XLEN b", "XADD a * f v", "DEL b"]);
    deny(rules, &["XTRIM b MAXLEN 1"]);
    // The last key that was denied by any selector is reported.
    deny_key("+del ~a (+del ~b)", 2, &["DEL a b"]);
    deny_key("+del ~a (+del ~a ~b)", 3, &["DEL a b c"]);
}

#[test]
fn a_command_whose_keys_cannot_be_found_is_left_to_its_grammar() {
    allow("+@all ~a", &["XREAD FOO 1 b STREAMS", "XREAD STREAMS b a 0"]);
    assert!(resolve(&Request::from_arguments(["XREAD", "STREAMS", "b", "0", "0"])).is_ok());
}

#[test]
fn only_all_commands_on_all_keys_need_no_check() {
    let unrestricted = |rules: &str| Permissions::of(&user(rules)).is_unrestricted();
    for rules in ["+@all ~*", "allcommands allkeys", "+xadd (+@all ~*)", "+@all -xadd +xadd ~*"] {
        assert!(unrestricted(rules), "{rules}");
    }
    for rules in ["", "+@all", "~* +@all -xadd", "+@all ~a", "+@all (~*)"] {
        assert!(!unrestricted(rules), "{rules}");
    }
}

#[test]
fn rules_for_commands_that_are_not_supported_have_no_effect() {
    allow("+@all ~* -sort -script|debug -cluster|failover", &["XADD k * f v", "CLUSTER INFO"]);
    deny("+geoadd +hotkeys +cluster|failover +sort|k", &["PING", "CLUSTER INFO"]);
    assert!(Permissions::of(&user("+@all ~* -sort")).is_unrestricted());
}

#[test]
fn rules_of_a_later_release_have_no_effect() {
    use rivermark_cluster::users::{CommandRule, RuleAction};
    let mut user = user("+@all ~* -xadd");
    for subject in ["newcommand", "@newcategory", "config|newsub"] {
        user.root.commands.rules.push(CommandRule { action: RuleAction::Deny, subject: subject.into() });
    }
    let permissions = Permissions::of(&user);
    let request = Request::from_arguments(["CONFIG", "GET", "x"]);
    assert_eq!(
        permissions.check(resolve(&request).expect("a command"), &request, DatabaseIndex::default()),
        Ok(())
    );
}

#[test]
fn every_command_can_be_named() {
    for spec in table::all().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands)) {
        user(&format!("+{} -{}", spec.name, spec.name.to_ascii_uppercase()));
    }
    for name in table::absent().flat_map(|(names, _)| names) {
        user(&format!("+{name} -{}", name.to_ascii_uppercase()));
    }
}

#[test]
fn keys_for_agrees_with_check() {
    for rules in [
        "",
        "+@all",
        "+@all ~*",
        "+@all %R~a*",
        "+@all %W~*",
        "+xrange|A ~*",
        "+xadd ~a (+@read ~b)",
        "+xinfo|groups ~b",
        "+@all ~* db=1",
        "+@all ~a db=0 (+@all ~* db=1)",
    ] {
        let permissions = Permissions::of(&user(format!("on {rules}").trim()));
        for line in
            ["XRANGE K - +", "XADD K * f v", "XINFO GROUPS K", "XGROUP SETID K g 0", "XACK K g 1", "ACL LIST"]
        {
            for key in ["a", "ab", "b"] {
                let request =
                    Request::from_arguments(line.split(' ').map(|word| if word == "K" { key } else { word }));
                let spec = resolve(&request).expect(line);
                let is_allowed = permissions.check(spec, &request, DatabaseIndex::default()).is_ok();
                assert_eq!(
                    permissions.keys_for(spec).contains(DatabaseIndex::default(), key.as_bytes()),
                    is_allowed,
                    "[{rules}] {line} {key}"
                );
            }
        }
    }
}

#[test]
fn database_rules_cover_every_database_that_a_command_uses() {
    let rules = "+@all ~* db=1,2";
    let denied = Err(Denial::Database);
    for line in
        ["XLEN a", "WATCH a", "MEMORY USAGE a", "KEYS *", "SCAN 0", "DBSIZE", "FLUSHDB", "COPY a b DB 2"]
    {
        assert_eq!((verdict_in(1, rules, line), verdict_in(0, rules, line)), (Ok(()), denied), "{line}");
    }
    for line in ["SELECT 0", "COPY a b REPLACE DB 3", "FLUSHALL", "CLUSTER GETKEYSINSLOT 1 1"] {
        assert_eq!(verdict_in(1, rules, line), denied, "{line}");
    }
    allow(rules, &["SELECT 2", "SELECT 99", "PING", "MULTI", "INFO", "HELLO 3"]);
    assert_eq!(verdict("+@all ~* resetdbs", "XLEN a"), denied);
    allow("+@all ~* db=1 alldbs", &["XLEN a", "FLUSHALL"]);
    // The permissions of different selectors are not combined.
    let split = "+xlen ~a db=0 (+xlen ~b db=1)";
    assert_eq!(
        (verdict_in(1, split, "XLEN b"), verdict_in(1, split, "XLEN a")),
        (Ok(()), Err(Denial::Key(1)))
    );
}

#[test]
fn no_command_with_keys_escapes_database_rules() {
    let permissions = Permissions::of(&user("+@all ~* db=1"));
    for spec in table::all().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands)) {
        let words = spec.name.split('|').chain(["k"; 5]);
        let request = Request::from_arguments(words);
        if spec.name != "copy" && spec.keys_of(&request).is_ok_and(|keys| keys.count() > 0) {
            assert_eq!(
                permissions.check(spec, &request, DatabaseIndex::default()),
                Err(Denial::Database),
                "{}",
                spec.name
            );
        }
    }
}

#[test]
fn rules_for_valkey_and_module_commands_grant_nothing() {
    let foreign = "+@array +commandlog|get +client|capa +delifeq +graph.query +_FT.DEBUG|dump_invidx";
    assert_eq!(verdict(&format!("~* {foreign}"), "CLIENT ID"), Err(Denial::Command));
    assert_eq!(verdict(&format!("~* {foreign}"), "SLOWLOG GET"), Err(Denial::Command));
    assert!(Permissions::of(&user(&format!("+@all ~* {}", foreign.replace('+', "-")))).is_unrestricted());
}

#[test]
fn a_default_policy_needs_all_the_keys_that_it_concerns() {
    let rules = "+@stream ~mine:* %W~dead:mine:* %R~read:* ~one:? ~*:tmp";
    for (patterns, expected) in [
        ("mine:* mine:a mine:[ab]? one:? one:a a*:tmp", Ok(())),
        ("* mine* mine?* [m]ine* read:* one:* billing *:tmp*", Err(Denial::Key(2))),
    ] {
        for pattern in patterns.split(' ') {
            assert_eq!(
                verdict(rules, &format!("XDEFAULT SET {pattern} RETAIN-AGE 1")),
                expected,
                "{pattern}"
            );
            assert_eq!(verdict(rules, &format!("XDEFAULT DEL {pattern}")), expected, "{pattern}");
        }
    }
    for (names, expected) in
        [("mine:dead *:dead dead:* ", Ok(())), ("billing x* read:* one:*", Err(Denial::Key(6)))]
    {
        for name in names.split(' ') {
            assert_eq!(
                verdict(rules, &format!("XDEFAULT SET mine:* ACKWAIT 100 deadletter {name}")),
                expected,
                "{name}"
            );
        }
    }
    assert_eq!(verdict("+@all ~* db=0", "XDEFAULT SET a RETAIN-AGE 1"), Err(Denial::Database));
}

#[test]
fn an_import_needs_all_keys_or_restore() {
    let lines = ["XIMPORT BEGIN a", "XIMPORT SET a FORGED 1", "XIMPORT SET a ORIGINS g 1 a:dead x"];
    allow("+@stream ~*", &lines);
    allow("+@stream +restore ~a*", &lines);
    deny("+@stream ~a*", &lines);
    deny("+@all -@dangerous ~*", &lines);
    deny_key("+@all ~a*", 6, &["XIMPORT SET a origins g 1 billing:dead x"]);
}
