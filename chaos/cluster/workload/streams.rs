//! The streams and their groups.

use anyhow::{Result, bail};
use rivermark_oracle::Operation;
use rivermark_oracle::operation::Cursor;
use rivermark_tests::{Connection, Reply as Wire};
use rivermark_types::EntryId;

use crate::client::{CallResult, Client};

/// Enough streams that each of three shards has some.
pub const STREAMS: &[&str] = &["orders", "payments", "clicks", "alerts"];
/// The only group of each stream.
pub const GROUP: &str = "workers";

/// Creates the streams and groups, and makes the idempotence window longer than any retries in a run.
pub fn prepare(port: u16, client: &mut Client) -> Result<()> {
    for key in STREAMS {
        let (key, group) = ((*key).to_owned(), GROUP.to_owned());
        let create = Operation::XgroupCreate { key: key.clone(), group, cursor: Cursor::At(EntryId::MIN) };
        match client.call(create) {
            CallResult::Reply(_) => {}
            other => bail!("XGROUP CREATE {key}: {other:?}"),
        }
        let window = ["XCFGSET", &key, "IDMP-DURATION", "86400", "IDMP-MAXSIZE", "10000"];
        let reply = Connection::open(port)?.command(&window)?;
        if reply != Wire::Simple("OK".to_owned()) {
            bail!("XCFGSET {key}: {reply:?}");
        }
    }
    Ok(())
}
