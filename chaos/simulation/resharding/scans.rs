//! Clients that scan keys all over the slots while those migrate, and one that creates and deletes such keys.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::future::join3;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use rivermark_checkers::scans::{Change, KeyLifetime, Scan, Scans};
use rivermark_tests::Reply as Wire;
use rivermark_workload::{Recorder, Session};
use tokio::time::sleep;

use crate::clients::SimulatedNodes;
use crate::cluster::ClusterSpec;
use crate::features::Feature;

const PREFIX: &str = "scanned:";
const PATTERN: &str = "scanned:*";
const FIRST_KEYS: usize = 24;
/// Pages are small and slow enough that many scans span a migration.
const COUNT_MAX: u64 = 16;
const PAGE_PAUSE_MS_MAX: u64 = 80;
const KEYS_PAUSE_MS_MAX: u64 = 200;
const CHANGE_PAUSE_MS_MAX: u64 = 600;

pub struct Scanner {
    recorder: Arc<Recorder>,
    nodes: u64,
    random: RefCell<StdRng>,
    recorded: RefCell<Scans>,
}

impl Scanner {
    /// Creates the first keys. `None` if the seed does not reshard.
    ///
    /// # Errors
    /// If the cluster does not serve.
    pub async fn new(recorder: Arc<Recorder>, spec: ClusterSpec, seed: u64) -> Result<Option<Rc<Self>>> {
        if !spec.has(Feature::Reshard) {
            return Ok(None);
        }
        let random = RefCell::new(StdRng::seed_from_u64(seed.rotate_left(59)));
        let scanner = Self { recorder, nodes: spec.nodes, random, recorded: RefCell::default() };
        let mut session = scanner.session();
        for _ in 0..FIRST_KEYS {
            scanner.create(&mut session).await.context("cannot create a key to scan")?;
        }
        Ok(Some(Rc::new(scanner)))
    }

    pub async fn run(self: Rc<Self>, is_over: impl Fn() -> bool) {
        let scanning = async {
            let mut session = self.session();
            while !is_over() {
                self.scan(&mut session, &is_over).await;
            }
        };
        let listing = async {
            let mut session = self.session();
            while !is_over() {
                self.pause(KEYS_PAUSE_MS_MAX).await;
                let invoked_ns = self.recorder.now_ns();
                if let Some(listed) = self.send(&mut session, &["KEYS", PATTERN]).await {
                    self.record_scan(invoked_ns, names(&listed).collect());
                }
            }
        };
        let changing = async {
            let mut session = self.session();
            while !is_over() {
                self.pause(CHANGE_PAUSE_MS_MAX).await;
                if self.create(&mut session).await.is_some() {
                    self.delete(&mut session).await;
                }
            }
        };
        join3(scanning, listing, changing).await;
    }

    pub fn recorded(&self) -> Scans {
        self.recorded.borrow().clone()
    }

    /// After a failure, the scan continues with the same cursor, often at another node.
    async fn scan(&self, session: &mut Session, is_over: impl Fn() -> bool) {
        let invoked_ns = self.recorder.now_ns();
        let mut cursor = "0".to_owned();
        let mut keys = BTreeSet::new();
        let count = self.random.borrow_mut().random_range(2..=COUNT_MAX).to_string();
        while !is_over() {
            self.pause(PAGE_PAUSE_MS_MAX).await;
            let scan = ["SCAN", &cursor, "MATCH", PATTERN, "COUNT", &count];
            let Some(reply) = self.send(session, &scan).await else { continue };
            let [next, page] = reply.items() else { panic!("SCAN got the reply {reply:?}") };
            keys.extend(names(page));
            cursor = next.text().expect("a cursor is a string");
            if cursor == "0" {
                return self.record_scan(invoked_ns, keys);
            }
        }
    }

    fn record_scan(&self, invoked_ns: u64, keys: BTreeSet<String>) {
        self.recorded.borrow_mut().scans.push(Scan { invoked_ns, ended_ns: self.recorder.now_ns(), keys });
    }

    /// Returns the key if its creation was acknowledged.
    async fn create(&self, session: &mut Session) -> Option<String> {
        let key = format!("{PREFIX}{}", self.recorded.borrow().keys.len());
        let creation = self.change(session, &["XADD", &key, "*", "field", "value"]).await;
        self.recorded.borrow_mut().keys.insert(key.clone(), KeyLifetime { creation, deletion: None });
        creation.acknowledged_ns.map(|_| key)
    }

    async fn delete(&self, session: &mut Session) {
        let chosen = {
            let recorded = self.recorded.borrow();
            let exists = |of: &KeyLifetime| of.creation.acknowledged_ns.is_some() && of.deletion.is_none();
            let existing = recorded.keys.iter().filter(|(_, lifetime)| exists(lifetime));
            existing.choose(&mut *self.random.borrow_mut()).map(|(key, lifetime)| (key.clone(), *lifetime))
        };
        let Some((key, lifetime)) = chosen else { return };
        let deletion = Some(self.change(session, &["DEL", &key]).await);
        self.recorded.borrow_mut().keys.insert(key, KeyLifetime { deletion, ..lifetime });
    }

    /// A refusal counts as an unknown outcome, since trials check those.
    async fn change(&self, session: &mut Session, words: &[&str]) -> Change {
        let invoked_ns = self.recorder.now_ns();
        let reply = self.send(session, words).await;
        Change { invoked_ns, acknowledged_ns: reply.map(|_| self.recorder.now_ns()) }
    }

    /// Connects to a random node if need be. After any failure, it closes the connection.
    async fn send(&self, session: &mut Session, words: &[&str]) -> Option<Wire> {
        session.home = self.random.borrow_mut().random_range(0..self.nodes);
        if !session.connect().await {
            return None;
        }
        let reply = session.call(words).await.success().cloned();
        if reply.is_none() {
            session.close();
        }
        reply
    }

    fn session(&self) -> Session {
        Session::new(&self.recorder, Rc::new(SimulatedNodes(self.nodes)), 0)
    }

    async fn pause(&self, ms_max: u64) {
        let ms = self.random.borrow_mut().random_range(1..=ms_max);
        sleep(Duration::from_millis(ms)).await;
    }
}

fn names(list: &Wire) -> impl Iterator<Item = String> {
    list.items().iter().filter_map(Wire::text)
}
