//! A standby whose source changes between the follower's readings of a stream and of its delayed entries.

use super::{catch_up, follow};
use crate::import::client::{Client, fields, wait_until};
use crate::import::link::Link;
use crate::import::program::import;
use crate::import::queues::two_clusters;

const QUEUE: &str = "XGROUP CREATE q g 0 MKSTREAM; XGROUP SETPOLICY q g ACKWAIT 1h FILTER customer=bob;
    XCFGSET q DELAY-FIELD at; XADD q * at +2h";

#[test]
fn a_delayed_entry_follows_earlier_entries_and_an_earlier_filter() {
    for earlier in ["PING", "XADD q * customer ann"] {
        let (mut source, mut target, _clusters) = two_clusters();
        source.run(QUEUE);
        let [to_source, to_target] = [source.port, target.port].map(Link::to);
        let _follower = follow(&Client::open(to_source.port), &Client::open(to_target.port), "");
        catch_up(&mut source, &mut target);
        to_source.hold_at_after("DELAYED", || source.run("XADD q * customer eve"));
        source.run(&format!(
            "XGROUP SETPOLICY q g FILTER customer=ann; {earlier}; XADD q * customer ann at +1h"
        ));
        to_target.hold_at_after("+1h", || to_source.hold(false));
        assert_eq!(
            fields(&target.send("XINFO POLICY q g"))["filter"].text().as_deref(),
            Some("customer=ann")
        );
        assert_eq!(target.number("XLEN q"), source.number("XLEN q"));
    }
}

#[test]
fn an_entry_that_becomes_due_after_it_was_read_is_not_also_delayed() {
    let (mut source, mut target, _clusters) = two_clusters();
    source.run(QUEUE);
    let [to_source, to_target] = [source.port, target.port].map(Link::to);
    let _follower = follow(&Client::open(to_source.port), &Client::open(to_target.port), "");
    catch_up(&mut source, &mut target);
    // This holds the reply that has the entries.
    to_source.hold_at_after("+1h", || source.run("MULTI; XADD q * at +2s; XADD q * at +1h; EXEC"));
    wait_until("the entry is due", || source.number("XLEN q") == 1);
    source.run("SET next-pass 1");
    to_target.hold_at_after("next-pass", || to_source.hold(false));
    assert_eq!((target.number("XLEN q"), target.send("XRANGE q - + DELAYED").items().len()), (1, 2));
}

#[test]
fn a_delayed_entry_below_the_last_id_is_copied_and_so_is_its_cancellation() {
    let (mut source, target, _clusters) = two_clusters();
    source.run("XADD q 1 n 1; XCFGSET q DELAY-FIELD at; XADD q 4102477200000 n 2");
    // Two spaces make an empty argument.
    for change in ["XSETID q 4102477200001", "XCFGSET q DELAY-FIELD  GAP-ERROR 0; XDEL q 4102477200000"] {
        source.run(change);
        drop(follow(&source, &target, ""));
        import(&source, &target, "--check").exits_with(0, &["Equal"]);
    }
}
