//! `s3://bucket/key`. As in the AWS CLI, the key is taken literally: it has no percent-encoding and no query.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use anyhow::{Context, ensure};
use object_store::path::Path as Key;

const SCHEME: &str = "s3://";
const KEY_BYTES_MAX: usize = 1024;

pub(crate) fn is_url(argument: &Path) -> bool {
    let start = argument.as_os_str().as_bytes().get(..SCHEME.len());
    start.is_some_and(|start| start.eq_ignore_ascii_case(SCHEME.as_bytes()))
}

/// Returns the bucket and the key of an argument for which [`is_url`] holds.
pub(super) fn parse(argument: &Path) -> anyhow::Result<(String, Key)> {
    let rest = &argument.to_str().context("the key is not UTF-8: choose another name")?[SCHEME.len()..];
    let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
    ensure!(
        bucket.starts_with(|first: char| first.is_ascii_alphanumeric())
            && bucket.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte)),
        "the URL does not begin with the name of a bucket: write s3://BUCKET/KEY, and set AWS_ENDPOINT_URL for a \
         server other than Amazon's"
    );
    ensure!(!key.is_empty() && !key.ends_with('/'), "the URL names no object: append a file name");
    ensure!(key.len() <= KEY_BYTES_MAX, "the key has more than {KEY_BYTES_MAX} bytes: choose a shorter name");
    // The parser drops a leading slash, which would name another object.
    let parsed = Key::parse(key).ok().filter(|parsed| parsed.as_ref() == key).context(
        "the key has two slashes in a row, `.` or `..` between slashes, or a control character: choose another name",
    )?;
    Ok((bucket.to_owned(), parsed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_taken_literally() {
        for key in ["file", "a/b/c.backup", "größe 1/日曜日", "100%25+a?b#c&d*"] {
            let (bucket, parsed) = parse(Path::new(&format!("s3://my.bucket-1/{key}"))).unwrap();
            assert_eq!((bucket.as_str(), parsed.as_ref()), ("my.bucket-1", key));
        }
        let arguments = ["s3://b/k", "S3://b/k", "./s3://b/k", "s3:/b/k", "s3", "-"];
        assert_eq!(arguments.map(|text| is_url(Path::new(text))), [true, true, false, false, false, false]);
    }

    #[test]
    fn a_url_names_one_object() {
        for (url, expected) in [
            ("s3://", "name of a bucket"),
            ("s3:///key", "name of a bucket"),
            ("s3://../key", "name of a bucket"),
            ("s3://localhost:9000/bucket/key", "AWS_ENDPOINT_URL"),
            ("s3://bucket", "append a file name"),
            ("s3://bucket/nightly/", "append a file name"),
            ("s3://bucket//key", "two slashes"),
            ("s3://bucket/a/../key", "two slashes"),
            ("s3://bucket/a\nb", "control character"),
            (&format!("s3://bucket/{}", "k".repeat(1025)), "shorter"),
        ] {
            assert!(parse(Path::new(url)).is_err_and(|error| error.to_string().contains(expected)), "{url}");
        }
    }
}
