//! A follower that runs for long: beside an archive, and through a change of its password.

use std::fs;

use super::{catch_up, follow, tool};
use crate::backup::archiver::Archiver;
use crate::backup::operator::Operator;
use crate::import::client::{fields, number, wait_until};
use crate::import::program::Import;
use crate::import::queues::two_clusters;

#[test]
fn a_standby_of_an_archived_source_asks_for_an_archive_once_it_is_promoted() {
    let (source, mut target, clusters) = two_clusters();
    let _follower = follow(&source, &target, "");
    let operator = Operator::new();
    let archiver = Archiver::start(operator.command(&clusters[0], "backup --follow archive"));
    wait_until("the standby knows of the archive", || {
        number(&fields(&target.send("XSTANDBY INFO"))["archived"]) == 1
    });
    drop(archiver);
    let has_hint = || clusters[1].status(0)["hints"].to_string().contains("archive-expected");
    assert!(!has_hint());
    tool(&clusters[1], "promote");
    clusters[1].wait_until_healthy();
    assert!(has_hint());
}

#[test]
fn a_follower_waits_for_the_new_password_in_its_file() {
    let (mut source, mut target, clusters) = two_clusters();
    source.run("ACL SETUSER reader on >old ~* +@all");
    let file = clusters[0].data().with_extension("password");
    fs::write(&file, "old\n").expect("writable");
    let [from, to] = [0, 1].map(|site| clusters[site].port(0));
    let arguments = format!(
        "redis://reader@127.0.0.1:{from} --to 127.0.0.1:{to} --standby --password-file {}",
        file.display()
    );
    let mut follower = Import::start(&arguments, &[]);
    follower.prints("The copy is complete");
    source.run("ACL SETUSER reader resetpass >new; CLIENT KILL USER reader");
    wait_until("the status has the reason", || {
        clusters[1].status(0)["standby"].to_string().contains("WRONGPASS")
    });
    follower.prints("WRONGPASS");
    fs::write(&file, "new\n").expect("writable");
    source.run("SET after 1");
    catch_up(&mut source, &mut target);
    assert_eq!(target.number("EXISTS after"), 1);
}
