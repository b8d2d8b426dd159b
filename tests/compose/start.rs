//! The two lines of the manual that start a cluster. CI runs these, but not the longer recipes.

use rivermark_tests::Compose;
use rivermark_tests::cluster::http_get;
use rivermark_tests::compose::SERVICES;
use serde_json::Value;

use crate::compose::page::Page;
use crate::compose::{ROUTER, add, image};

#[test]
fn a_new_cluster_has_one_shard_unless_its_line_asks_for_three() {
    for (line, shards) in [("compose up", 1), ("RIVERMARK_SHARDS", 3)] {
        let compose = Compose::prepare(&image(), None);
        let mut page = Page::read(&compose);
        page.run(line);
        compose.wait_until_healthy(&SERVICES);
        add(&mut compose.connect(ROUTER), 1);
        let status = http_get(compose.http_port(0), "/v1/status").expect("a status");
        let status: Value = serde_json::from_str(&status).expect("JSON");
        // The first is the metadata shard.
        assert_eq!(status["shards"].as_array().map(Vec::len), Some(1 + shards), "{line}");
    }
}
