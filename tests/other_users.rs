//! Another user of the machine, without the password, gets at no data. These tests need root to become that user.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use rivermark_tests::cluster::{binary, expect_success};
use rivermark_tests::{Cluster, Reply};

use crate::backup::operator::{Operator, ends, send};

const NOBODY: u32 = 65_534;

#[test]
fn without_a_secret_the_rpc_port_admits_another_user_only_with_a_login() {
    let mut cluster = Cluster::start(1, 1);
    cluster.kill_all();
    cluster.configure(0, |config| {
        config.retain(|setting, _| !setting.starts_with("cluster-secret"));
        config.insert("requirepass".to_owned(), "hunter2".into());
    });
    cluster.restart_all();
    send(&cluster, "AUTH hunter2 \n SET card 4111");

    let operator = Operator::new();
    fs::set_permissions(operator.path(""), Permissions::from_mode(0o777)).expect("the directory is ours");
    // The other user may be unable to reach the build.
    fs::copy(binary(), operator.path("rivermark")).expect("the directory is ours");
    let as_nobody = |line: &str| {
        let mut command = Command::new(operator.path("rivermark"));
        command.args(operator.command(&cluster, line).get_args());
        command.current_dir(operator.path("")).uid(NOBODY).gid(NOBODY);
        command
    };
    operator.succeeds(&cluster, "backup of-root", "backed up");
    fs::set_permissions(operator.path("of-root"), Permissions::from_mode(0o644)).expect("the file is ours");
    for line in [
        "backup stolen --wait-seconds 2",
        "restore --into planted: of-root",
        "cluster reshard 2",
        "logins list",
    ] {
        ends(&mut as_nobody(line), 1, "admits only its own user and root");
    }
    assert!(!operator.path("stolen").exists());
    assert_eq!(send(&cluster, "AUTH hunter2 \n DBSIZE"), Reply::Integer(1));
    assert!(cluster.log(0).contains(&format!("the user with the id {NOBODY}")));

    let created = operator.command(&cluster, "logins set nightly --role backup").output().expect("it runs");
    let password = expect_success(&created);
    ends(as_nobody("backup allowed").env("RIVERMARK_PASSWORD", password.trim()), 0, "backed up");
}
