//! How a restore handles streams that the cluster already has.
//!
//! A restore that skips them must tell them from its own half-loaded streams when it continues, and their contents cannot show
//! that: a stream whose pending entries were acknowledged after the backup looks exactly like one that still lacks those records.
//! So while a stream takes several loads, the cluster lists it as an unfinished restore of its own ([`stream_restore_id`]). A
//! stream that exists without that id is never written to.

use futures_util::{StreamExt, TryStreamExt, stream};
use rivermark_types::StreamKey;

use crate::listing::encoded;
use crate::loads::{Target, split_into_calls};
use crate::remote::RemoteCluster;

const CHECKS_IN_FLIGHT: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// None of the streams existed when the restore began, so it continues every one that it finds.
    Exclusive,
    /// Streams that exist are left unchanged.
    SkipExisting,
}

impl Mode {
    /// The mode of a new restore, or `None` if it is refused.
    ///
    /// `--into ''` asks for streams back under their own names, so those that are still there are no reason to refuse the others.
    /// A conflict under another prefix suggests a wrong prefix, and skipping would mix two restores.
    pub fn choose(skip_existing: bool, prefix: Option<&[u8]>, has_conflict: bool) -> Option<Self> {
        match (skip_existing, has_conflict, prefix) {
            (true, _, _) | (false, true, Some([])) => Some(Self::SkipExisting),
            (false, false, _) => Some(Self::Exclusive),
            (false, true, _) => None,
        }
    }

    /// The id under which the cluster lists the restore. It differs by mode, so that a restore resumes in its original
    /// mode.
    pub fn restore_id(self, choice_id: u64) -> u64 {
        match self {
            Self::Exclusive => choice_id,
            Self::SkipExisting => !choice_id,
        }
    }
}

/// The id under which the cluster lists a half-loaded stream. It is an FNV-1a hash, which must stay the same in every release.
pub(crate) fn stream_restore_id(backup: u64, source: &StreamKey, target: &StreamKey) -> u64 {
    let bytes = backup.to_le_bytes().into_iter().chain(encoded(source)).chain(encoded(target));
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

/// The first of the targets that exists.
pub(crate) async fn first_existing<'a>(
    remote: &RemoteCluster,
    targets: &'a [Target<'_>],
) -> anyhow::Result<Option<&'a StreamKey>> {
    for keys in keys_in_calls(targets) {
        if let Some(index) = check(remote, &keys).await?.into_iter().position(|exists| exists) {
            return Ok(Some(keys[index]));
        }
    }
    Ok(None)
}

/// For each target, whether it exists.
pub(crate) async fn which_exist(remote: &RemoteCluster, targets: &[Target<'_>]) -> anyhow::Result<Vec<bool>> {
    let mut found = Vec::with_capacity(targets.len());
    for keys in keys_in_calls(targets) {
        found.extend(check(remote, &keys).await?);
    }
    Ok(found)
}

fn keys_in_calls<'a>(targets: &'a [Target<'_>]) -> impl Iterator<Item = Vec<&'a StreamKey>> {
    split_into_calls(targets.iter().map(|target| &target.key), |key| key.name().len())
}

/// Nodes only count keys, so each key takes a call of its own unless all or none of them exist.
async fn check(remote: &RemoteCluster, keys: &[&StreamKey]) -> anyhow::Result<Vec<bool>> {
    let count = remote.count(keys.iter().copied().map(encoded).collect()).await?;
    if count == 0 || count == keys.len() as u64 {
        return Ok(vec![count > 0; keys.len()]);
    }
    let counts = stream::iter(keys).map(|key| remote.count(vec![encoded(*key)])).buffered(CHECKS_IN_FLIGHT);
    counts.map_ok(|count| count > 0).try_collect().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conflict_is_skipped_only_on_request_or_under_the_original_names() {
        let skip = Some(Mode::SkipExisting);
        let exclusive = Some(Mode::Exclusive);
        for (skip_existing, prefix, has_conflict, expected) in [
            (false, None, false, exclusive),
            (false, Some(""), false, exclusive),
            (false, Some("old:"), false, exclusive),
            (false, None, true, None),
            (false, Some(""), true, skip),
            (false, Some("old:"), true, None),
            (true, None, false, skip),
            (true, None, true, skip),
            (true, Some("old:"), true, skip),
        ] {
            let mode = Mode::choose(skip_existing, prefix.map(str::as_bytes), has_conflict);
            assert_eq!(mode, expected, "{skip_existing} {prefix:?} {has_conflict}");
        }
    }
}
