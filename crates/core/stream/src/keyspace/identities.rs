//! Gives streams their identities, by which a follower tells a renamed stream from a deleted one, and a new stream from an old one.

use rivermark_commands::codec::WireValue;
use rivermark_types::{StreamIdentity, StreamKey};

use super::Keyspace;
use crate::digest::Digest;
use crate::stream::Stream;

impl Keyspace {
    /// Must be called when entries may appear at ids that a key's stream has already passed.
    pub fn begin_generation(&mut self, key: &StreamKey) {
        if !self.stores_identities() {
            return;
        }
        if let Some(mut stream) = self.get_mut(key) {
            let StreamIdentity { uid, generation } = identity_of(key, &stream);
            stream.identity = Some(StreamIdentity { uid, generation: generation.wrapping_add(1) });
        }
        self.recent.record_creation(&key.detached());
    }

    /// For a recovered shard, which may still have streams that a lost RENAME has brought to another one.
    pub fn renew_identities(&mut self) {
        if !self.stores_identities() {
            return;
        }
        for key in self.iter().map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            let identity = self.new_identity(&key, self.version());
            self.get_mut(&key).expect("it was just listed").identity = identity;
        }
    }

    /// For a stream that has its new version, and is about to be stored under a key.
    pub(super) fn note_arrival(&mut self, key: &StreamKey, stream: &mut Stream) {
        if let Some(identity) = stream.identity {
            self.recent.record_rename(key, identity.uid);
        } else {
            stream.identity = self.new_identity(key, stream.version);
        }
    }

    /// For a stream that a RENAME has taken from a key.
    pub(super) fn note_departure(&mut self, key: &StreamKey, stream: &mut Stream) {
        if self.stores_identities() {
            let identity = identity_of(key, stream);
            stream.identity = Some(identity);
            self.recent.record_rename(key, identity.uid);
        }
    }

    /// A key never has the same version twice in one cluster. The stamp keeps a promoted standby from repeating its source's uids.
    fn new_identity(&self, key: &StreamKey, version: u64) -> Option<StreamIdentity> {
        self.stores_identities().then(|| hashed(&(key.clone(), (version, self.terms.latest()))))
    }

    /// Terms are recorded from `versions::STANDBY` on. Replicas of earlier releases could not read an identity.
    fn stores_identities(&self) -> bool {
        self.terms.latest().is_some()
    }
}

/// A stream of an earlier release is identified by the key that it had at the upgrade, so the upgrade need not change it.
pub(crate) fn identity_of(key: &StreamKey, stream: &Stream) -> StreamIdentity {
    stream.identity.unwrap_or_else(|| hashed(key))
}

fn hashed(origin: &impl WireValue) -> StreamIdentity {
    let mut encoded = Vec::new();
    origin.encode(&mut encoded);
    let mut digest = Digest::default();
    digest.update(&encoded);
    StreamIdentity { uid: digest.value(), generation: 0 }
}
