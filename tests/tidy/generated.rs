//! Code that is made from other files is as new as they are.

use std::fs;

use rivermark_tests::root;

#[test]
fn messages_are_generated_from_the_files_that_describe_them() {
    let proto = root().join("proto");
    let mut checked = 0;
    for entry in fs::read_dir(proto.join("generated")).expect("proto/generated is there") {
        let path = entry.expect("readable").path();
        let code = fs::read_to_string(&path).expect("readable");
        let first = code.lines().next().unwrap_or_default();
        let (source, checksum) = first
            .strip_prefix("// Of ")
            .and_then(|line| line.split_once(", checksum "))
            .unwrap_or_else(|| panic!("{} does not begin as `cargo xtask proto` writes it", path.display()));
        let now = crc32c::crc32c(&fs::read(proto.join(source)).expect("the source is there"));
        assert!(checksum.starts_with(&format!("{now:08x}")), "{source} has changed: run `cargo xtask proto`");
        checked += 1;
    }
    assert_eq!(checked, 3, "a module for each .proto file");
}
