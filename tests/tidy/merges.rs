//! No file was committed in the middle of a merge.

use std::process::Command;

use rivermark_tests::root;

#[test]
fn no_merge_was_left_undone() {
    let mut search = Command::new("git");
    search.args(["grep", "--line-number", "-I", "-E", "^(<{7}|>{7}) "]).current_dir(root());
    let found = search.output().expect("git is installed");
    assert!(
        found.stdout.is_empty(),
        "both sides still stand in:\n{}",
        String::from_utf8_lossy(&found.stdout)
    );
}
