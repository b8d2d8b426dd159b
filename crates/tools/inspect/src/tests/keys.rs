//! Listing keys.

use rivermark_types::versions;

use crate::Parameters;
use crate::keys::KeysRequest;
use crate::tests::Replica;

/// The names in order, and the number of pages.
fn list(shards: &mut [Replica], query: &str) -> (Vec<String>, usize) {
    let mut request = KeysRequest::parse(&Parameters::parse(query.as_bytes())).expect(query);
    let mut names = Vec::new();
    let mut pages = 1;
    loop {
        let page = request
            .merge(shards.iter_mut().map(|it| it.peek().keys(&request, &|_| true)).collect(), Vec::new());
        assert!(page.rows.len() <= request.limit);
        names.extend(page.rows.iter().map(|row| row.key.to_string()));
        names.sort();
        let Some(cursor) = page.cursor else { return (names, pages) };
        request.cursor = cursor.parse().expect("a number");
        pages += 1;
    }
}

#[test]
fn pages_have_each_key_of_each_shard_once_and_bounded_work() {
    let mut shards = [0..9_000, 9_000..9_100].map(|numbers| {
        let mut replica = Replica::with("");
        replica
            .upgrade_to(versions::VALUES)
            .run(&numbers.map(|n| format!("SET k{n:04} v;")).collect::<String>());
        replica
    });
    shards[0].run("XADD stream 1 f v; SET k-expired v PX 1").after(1);
    assert_eq!(
        list(&mut shards, "match=k*&limit=700"),
        ((0..9_100).map(|n| format!("k{n:04}")).collect(), 13)
    );
    assert_eq!(list(&mut shards, "type=stream"), (vec!["stream".to_owned()], 3));
    assert_eq!(list(&mut shards, "match=k8765"), (vec!["k8765".to_owned()], 1));
}
