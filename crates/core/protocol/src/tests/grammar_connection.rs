//! Commands for connections and transactions.

use crate::commands::parsed::{
    CallerPolicy, ClientAttribute, ClientCommand, ClientFilter, ClientKill, ClientKind, ClientsCommand,
    ConnectionCommand, Credentials, Hello, Pause, PauseScope, ReplyMode, Switch, UnblockReason,
};
use crate::{Frame, Parsed, Protocol};
use bytes::Bytes;
use rivermark_types::{ConnectionId, DatabaseIndex};

use crate::tests::check::{SYNTAX, accept, key, refuse, reply};

fn connection(line: &str, expected: ConnectionCommand) {
    accept(line, Parsed::Connection(expected));
}

fn client(line: &str, expected: ClientCommand) {
    connection(line, ConnectionCommand::Client(expected));
}

#[test]
fn simple_connection_commands() {
    reply("PING", Frame::simple("PONG"));
    reply("ping hi", Frame::literal("hi"));
    reply("ECHO hi", Frame::literal("hi"));
    connection("QUIT", ConnectionCommand::Quit);
    connection("QUIT now", ConnectionCommand::Quit);
    connection("RESET", ConnectionCommand::Reset);
    connection("READONLY", ConnectionCommand::ReadOnly);
    connection("READWRITE", ConnectionCommand::ReadWrite);
    connection("ASKING", ConnectionCommand::Asking);
}

#[test]
fn select() {
    let database = |raw| DatabaseIndex::new(raw).expect("one of sixteen");
    connection("SELECT 0", ConnectionCommand::Select(database(0)));
    connection("SELECT 15", ConnectionCommand::Select(database(15)));
    refuse("SELECT 256", "ERR DB index is out of range");
    refuse("SELECT 99999999999", "ERR value is out of range, value must between -2147483648 and 2147483647");
}

#[test]
fn hello_and_auth() {
    let credentials = |command: &'static str, user: Option<&'static str>| Credentials {
        user: user.map(Bytes::from),
        password: "p".into(),
        command: command.into(),
    };
    let hello = |tail: &str, expected: Hello| {
        connection(&format!("HELLO {tail}"), ConnectionCommand::Hello(expected));
    };
    let resp3 = Hello { protocol: Some(Protocol::Resp3), ..Hello::default() };
    hello("", Hello::default());
    hello("2", Hello { protocol: Some(Protocol::Resp2), ..Hello::default() });
    hello("3", resp3.clone());
    hello("3 AUTH u p", Hello { credentials: Some(credentials("HELLO", Some("u"))), ..resp3.clone() });
    hello("3 setname n", Hello { name: Some("n".into()), ..resp3.clone() });
    hello(
        "3 SETNAME n AUTH u p",
        Hello { credentials: Some(credentials("HELLO", Some("u"))), name: Some("n".into()), ..resp3 },
    );
    refuse("HELLO AUTH u p", "ERR Protocol version is not an integer or out of range");
    refuse("HELLO 3 FOO", "ERR Syntax error in HELLO option 'FOO'");
    connection("AUTH p", ConnectionCommand::Auth(credentials("AUTH", None)));
    connection("AUTH u p", ConnectionCommand::Auth(credentials("AUTH", Some("u"))));
}

#[test]
fn secrets_are_not_printed() {
    let parsed = crate::tests::check::parsed("HELLO 3 AUTH u hunter2");
    assert!(!format!("{parsed:?}").contains("hunter2"));
}

#[test]
fn transactions() {
    connection("MULTI", ConnectionCommand::Multi);
    connection("EXEC", ConnectionCommand::Exec);
    connection("DISCARD", ConnectionCommand::Discard);
    connection("WATCH a b", ConnectionCommand::Watch(vec![key("a"), key("b")]));
    connection("UNWATCH", ConnectionCommand::Unwatch);
}

#[test]
fn client_subcommands_for_this_connection() {
    client("CLIENT ID", ClientCommand::Id);
    client("client info", ClientCommand::Info);
    client("CLIENT GETNAME", ClientCommand::GetName);
    client("CLIENT SETNAME me", ClientCommand::SetName("me".into()));
    client(r#"CLIENT SETNAME """#, ClientCommand::SetName(Bytes::new()));
    client("CLIENT SETINFO lib-name x", ClientCommand::SetInfo(ClientAttribute::LibraryName, "x".into()));
    client("CLIENT SETINFO LIB-VER 1", ClientCommand::SetInfo(ClientAttribute::LibraryVersion, "1".into()));
    client("CLIENT NO-EVICT on", ClientCommand::NoEvict(Switch::On));
    client("CLIENT NO-TOUCH OFF", ClientCommand::NoTouch(Switch::Off));
    client("CLIENT REPLY ON", ClientCommand::Reply(ReplyMode::On));
    client("CLIENT REPLY OFF", ClientCommand::Reply(ReplyMode::Off));
    client("CLIENT REPLY skip", ClientCommand::Reply(ReplyMode::Skip));
    const NAME: &str = "ERR Client names cannot contain spaces, newlines or special characters.";
    refuse(r#"CLIENT SETNAME "a\n""#, NAME);
    refuse(
        r#"CLIENT SETINFO lib-name "a b""#,
        "ERR lib-name cannot contain spaces, newlines or special characters.",
    );
    refuse("CLIENT SETINFO foo bar", "ERR Unrecognized option 'foo'");
    refuse("CLIENT MAINT_NOTIFICATIONS on", "ERR unknown subcommand 'MAINT_NOTIFICATIONS'. Try CLIENT HELP.");
}

#[test]
fn client_subcommands_for_other_connections() {
    let connection = ConnectionId::new;
    let list = |tail: &str, kind: Option<ClientKind>, ids: Vec<ConnectionId>| {
        client(
            &format!("CLIENT LIST {tail}"),
            ClientCommand::Clients(ClientsCommand::List(ClientFilter { kind, ids })),
        );
    };
    list("", None, Vec::new());
    list("TYPE normal", Some(ClientKind::Normal), Vec::new());
    list("type slave", Some(ClientKind::Replica), Vec::new());
    list("ID 3 4 0", None, vec![connection(3), connection(4), connection(0)]);
    refuse("CLIENT LIST TYPE foo", "ERR Unknown client type 'foo'");
    refuse("CLIENT LIST TYPE normal ID 1", SYNTAX);
    let unblock = |tail: &str, reason| {
        client(
            &format!("CLIENT UNBLOCK {tail}"),
            ClientCommand::Clients(ClientsCommand::Unblock(connection(7), reason)),
        );
    };
    unblock("7", UnblockReason::Timeout);
    unblock("7 timeout", UnblockReason::Timeout);
    unblock("7 ERROR", UnblockReason::Error);
    refuse("CLIENT UNBLOCK x FOO", "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
    let pause = |tail: &str, timeout_ms, scope| {
        client(&format!("CLIENT PAUSE {tail}"), ClientCommand::Pause(Pause { timeout_ms, scope }));
    };
    pause("0", 0, PauseScope::All);
    pause("50 all", 50, PauseScope::All);
    pause("50 WRITE", 50, PauseScope::Writes);
    client("CLIENT UNPAUSE", ClientCommand::Unpause);
    refuse(
        "CLIENT PAUSE 0 WRITE X",
        "ERR unknown subcommand or wrong number of arguments for 'PAUSE'. Try CLIENT HELP.",
    );
}

#[test]
fn client_kill() {
    let kill = ClientKill {
        id: None,
        address: None,
        local_address: None,
        kind: None,
        user: None,
        age_s_min: None,
        caller: CallerPolicy::Skip,
    };
    let check = |tail: &str, expected: ClientKill| {
        client(&format!("CLIENT KILL {tail}"), ClientCommand::Clients(ClientsCommand::Kill(expected)));
    };
    client("CLIENT KILL 1.2.3.4:5", ClientCommand::Clients(ClientsCommand::KillAddress("1.2.3.4:5".into())));
    check("ID 7", ClientKill { id: Some(ConnectionId::new(7)), ..kill.clone() });
    check("ADDR a:1", ClientKill { address: Some("a:1".into()), ..kill.clone() });
    check("laddr a:1", ClientKill { local_address: Some("a:1".into()), ..kill.clone() });
    check("USER u", ClientKill { user: Some("u".into()), ..kill.clone() });
    check("MAXAGE 9", ClientKill { age_s_min: Some(9), ..kill.clone() });
    check(
        "TYPE pubsub SKIPME no",
        ClientKill { kind: Some(ClientKind::PubSub), caller: CallerPolicy::Include, ..kill.clone() },
    );
    for bad in ["abc", "0", "-1"] {
        refuse(&format!("CLIENT KILL ID {bad}"), "ERR client-id should be greater than 0");
    }
    refuse("CLIENT KILL TYPE foo", "ERR Unknown client type 'foo'");
}

#[test]
fn tracking_is_accepted_only_if_it_tracks_nothing_yet() {
    for options in ["", "OPTOUT", "BCAST", "OPTIN BCAST", "OPTIN PREFIX a", "REDIRECT 1 OPTIN"] {
        refuse(
            &format!("CLIENT TRACKING ON {options}"),
            "ERR client-side caching is not supported by this server",
        );
    }
    for arguments in ["foo", "ON OPTIN foo", "OFF foo", "ON OPTIN PREFIX"] {
        refuse(&format!("CLIENT TRACKING {arguments}"), SYNTAX);
    }
    for arguments in ["on optin", "ON NOLOOP OPTIN", "OFF", "OFF BCAST PREFIX a"] {
        assert!(crate::tests::check::parsed(&format!("CLIENT TRACKING {arguments}")).is_ok(), "{arguments}");
    }
}
