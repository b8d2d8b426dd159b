//! Warns of a source that is newer than any known version. It may have state that the import does not know how to ask for.

use rivermark_output::printable;
use rivermark_output::result::{self, json};
use rivermark_types::versions::PROTOCOL_VERSION;

use crate::job::Job;
use crate::progress::note;
use crate::server::Fields;
use crate::source::Source;

/// The field of INFO with a server's version, the server's name, and the latest version whose features the import knows. Valkey and
/// Rivermark report a version of Redis too, so they come first.
const KNOWN: [(&str, &str, &[u32]); 3] = [
    ("rivermark_cluster_version", "Rivermark with cluster version", &[PROTOCOL_VERSION]),
    ("valkey_version", "Valkey", &[9, 2]),
    ("redis_version", "Redis", &[8, 12]),
];

pub(crate) fn warn(job: &Job<'_>) {
    let newer = match &job.source {
        Source::Live(live) => newer(&live.server.server_info),
        Source::Dump(dump) => {
            dump.info.newer_version.map(|version| format!("a file of RDB version {version}"))
        }
    };
    if let Some(source) = &newer {
        note(&format!(
            "Warning: the source is {source}, which is newer than any version that this release knows. The import cannot see what new \
             features keep in streams and values, so use the latest Rivermark."
        ));
    }
    result::record(json!({ "newer_source": newer }));
}

fn newer(info: &Fields) -> Option<String> {
    let (version, name, known) =
        KNOWN.iter().find_map(|(field, name, known)| Some((info.get(*field)?, name, known)))?;
    let numbers = version.split('.').map_while(|number| number.parse::<u32>().ok()).take(known.len());
    numbers.gt(known.iter().copied()).then(|| format!("{name} {}", printable(version.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_minor_version_is_newer() {
        for (fields, expected) in [
            ("redis_version:8.12.9", None),
            ("redis_version:8.2.0", None),
            ("redis_version:8.14.0", Some("Redis 8.14.0")),
            ("redis_version:10.0.0", Some("Redis 10.0.0")),
            ("redis_version:7.2.4 valkey_version:9.2.2", None),
            ("redis_version:7.2.4 valkey_version:9.3.0", Some("Valkey 9.3.0")),
            ("redis_version:99.0.0 rivermark_cluster_version:12", None),
            ("redis_version:unknown", None),
        ] {
            let pairs = fields.split(' ').filter_map(|field| field.split_once(':'));
            let info = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            assert_eq!(newer(&info).as_deref(), expected, "{fields}");
        }
    }
}
