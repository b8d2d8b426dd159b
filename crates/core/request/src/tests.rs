use rivermark_acl::{Denial, Permissions, rules};
use rivermark_cluster::User;
use rivermark_protocol::commands::resolve;
use rivermark_protocol::{ReplyError, Request};
use rivermark_types::{DatabaseIndex, versions};

use crate::{Caller, Prepared};

const SEED: u64 = 7;

fn permissions(line: &str) -> Permissions {
    let words: Vec<_> = line.split(' ').map(|word| word.to_owned().into()).collect();
    Permissions::of(&rules::apply(&User::default(), &words).expect("valid rules"))
}

fn prepare(
    permissions: Option<&Permissions>,
    cluster_version: u32,
    line: &str,
) -> Result<Result<Prepared, ReplyError>, Denial> {
    let request = Request::from_arguments(line.split(' '));
    let caller = Caller { permissions, database: DatabaseIndex::default(), cluster_version };
    Ok(caller.authorise(resolve(&request).expect("a command"), &request)?.prepare(|| SEED))
}

fn prepared(permissions: Option<&Permissions>, line: &str) -> Prepared {
    prepare(permissions, versions::PROTOCOL_VERSION, line).expect("allowed").expect("valid")
}

#[test]
fn permissions_are_checked_before_arguments() {
    let user = permissions("on ~own:* +xadd");
    let denial = |line| prepare(Some(&user), versions::PROTOCOL_VERSION, line).err();
    assert_eq!(denial("XADD other bad-id f v"), Some(Denial::Key(1)));
    assert_eq!(denial("XLEN own:1"), Some(Denial::Command));
    assert_eq!(denial("XADD own:1 bad-id f v"), None);
}

#[test]
fn a_command_that_is_newer_than_the_cluster_is_refused() {
    for (line, needed) in [
        ("XNACK s g FAIL IDS 1 1-1 DELAY 5", versions::ACCOUNTS),
        ("XGROUP SETPOLICY s g ORDERPATH body.customer", versions::PATHS),
        ("XDEFAULT SET * FULL-ERROR 1", versions::ACCOUNTS),
        ("GET k", versions::VALUES),
    ] {
        assert!(matches!(prepare(None, needed, line), Ok(Ok(_))), "{line}");
        let error = prepare(None, needed - 1, line).expect("allowed").expect_err(line).to_string();
        assert!(error.contains(&format!("version {needed}")) && error.contains("finish-upgrade"), "{error}");
    }
}

#[test]
fn a_command_that_chooses_random_members_gets_the_seed() {
    for (line, expected) in [("SPOP s", Some(SEED)), ("HRANDFIELD h", Some(SEED)), ("SADD s m", None)] {
        assert_eq!(prepared(None, line).parsed.seed_mut().copied(), expected, "{line}");
    }
}

#[test]
fn only_a_user_who_cannot_write_every_stream_makes_a_restricted_copy() {
    let limited = permissions("on ~a ~b +@all");
    assert!(prepared(Some(&limited), "COPY a b").is_restricted_copy);
    assert!(!prepared(Some(&limited), "RENAME a b").is_restricted_copy);
    assert!(!prepared(Some(&permissions("on ~* +@all")), "COPY a b").is_restricted_copy);
    assert!(!prepared(None, "COPY a b").is_restricted_copy);
}
