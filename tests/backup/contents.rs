//! Data to back up.

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use rivermark_tests::Cluster;

/// Commands that leave five streams, with a sample of every kind of state that a cluster stores.
pub const EVERYTHING: &str = "
    CONFIG SET stream-node-max-entries 2 stream-idmp-maxsize 7
    ACL SETUSER billing on >secret ~orders* +@read
    XADD orders 1-1 item tea
    XADD orders 2-1 item größe
    XADD orders 3-1 other fields than before
    XADD orders 4-1 item milk
    XADD orders 5-1 item salt
    XGROUP CREATE orders packers 0
    XGROUP CREATECONSUMER orders packers idle
    XREADGROUP GROUP packers ann COUNT 4 STREAMS orders >
    XACK orders packers 1-1
    XCLAIM orders packers bob 0 2-1 RETRYCOUNT 9
    XNACK orders packers FAIL IDS 1 4-1
    XDEL orders 3-1
    XGROUP CREATE empty waiting $ MKSTREAM
    XSETID empty 77-7 ENTRIESADDED 40 MAXDELETEDID 9-9
    XADD once 99999999999999-0 f v
    XADD once IDMP till receipt-1 * f v
    XADD expiring 1-1 f v
    PEXPIREAT expiring 99999999999999
    SELECT 5
    XADD orders 1-1 in another";

/// Adds entries that do not compress.
pub fn add_noise(cluster: &Cluster, key: &str, entries: usize, bytes: usize) {
    let mut connection = cluster.connect(0);
    let mut value = vec![0; bytes];
    SmallRng::seed_from_u64(1).fill_bytes(&mut value);
    for _ in 0..entries {
        let reply = connection.command(&[b"XADD", key.as_bytes(), b"*", b"f", &value]).expect("an answer");
        assert!(!reply.is_error(), "{reply:?}");
    }
}
