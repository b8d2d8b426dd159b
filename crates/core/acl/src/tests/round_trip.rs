//! If a user is listed and created again from that listing, the result is the same user.

use crate::{Permissions, describe, rules};
use bytes::Bytes;
use proptest::prelude::*;
use rivermark_cluster::User;
use rivermark_protocol::Request;
use rivermark_protocol::commands::resolve;

const RULES: &[&str] = &[
    "on",
    "off",
    "nopass",
    "resetpass",
    ">a",
    ">b",
    "<a",
    "skip-sanitize-payload",
    "sanitize-payload",
    "reset",
    "~a*",
    "%R~b",
    "%W~b",
    "%RW~c",
    "allkeys",
    "resetkeys",
    "&x",
    "allchannels",
    "resetchannels",
    "db=0",
    "db=1,20",
    "resetdbs",
    "alldbs",
    "+@all",
    "-@all",
    "+@stream",
    "-@write",
    "+@read",
    "-@dangerous",
    "+xadd",
    "-xadd",
    "+config",
    "-config|set",
    "+config|get",
    "+select|1",
    "-select",
    "-eval",
    "+script|load",
    "+get|k",
    "-cluster|failover",
    "(+xlen ~k)",
    "(%R~q +@read -xrange)",
    "clearselectors",
    "",
    "nonsense",
];
const REQUESTS: &[&str] = &[
    "XADD a * f v",
    "XADD b * f v",
    "XLEN k",
    "XRANGE q - +",
    "DEL b c",
    "CONFIG GET x",
    "CONFIG SET a b",
    "SELECT 1",
    "SELECT 0",
    "XREAD STREAMS a b 0 0",
    "FLUSHALL",
    "PING",
    "COPY b c",
    "XGROUP CREATE b g $",
];

fn any_user() -> impl Strategy<Value = User> {
    let words = prop::collection::vec(prop::sample::select(RULES), 0..12);
    words.prop_map(|words| {
        words.into_iter().fold(User::default(), |user, word| {
            // Some rules cannot be applied after others. Then the user stays unchanged.
            rules::apply(&user, &[Bytes::from_static(word.as_bytes())]).unwrap_or(user)
        })
    })
}

proptest! {
    #[test]
    fn users_round_trip_through_acl_list(user in any_user()) {
        let line = describe::line(&user);
        let words: Vec<Bytes> = line.split(|byte| *byte == b' ').map(Bytes::copy_from_slice).collect();
        prop_assert_eq!(rules::apply(&User::default(), &words), Ok(user));
    }

    #[test]
    fn allow_all_only_grants_and_deny_all_revokes_everything(user in any_user()) {
        let with = |rule: &'static str| {
            rules::apply(&user, &[Bytes::from_static(rule.as_bytes())]).map(|user| Permissions::of(&user))
        };
        let all = with("+@all").expect("always applies");
        let none = rules::apply(&user, &["-@all".into(), "clearselectors".into()]).expect("always applies");
        let none = Permissions::of(&none);
        for line in REQUESTS {
            let request = Request::from_arguments(line.split(' '));
            let spec = resolve(&request).expect("a command");
            let now = Permissions::of(&user).check(spec, &request, Default::default());
            prop_assert!(now.is_err() || all.check(spec, &request, Default::default()).is_ok(), "{}", line);
            prop_assert!(none.check(spec, &request, Default::default()).is_err(), "{}", line);
        }
    }

    #[test]
    fn arbitrary_words_never_panic(words in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..12), 0..6)) {
        let words: Vec<Bytes> = words.into_iter().map(Bytes::from).collect();
        if let Ok(user) = rules::apply(&User::default(), &words) {
            let _ = describe::line(&user);
            let _ = Permissions::of(&user);
        }
    }
}
