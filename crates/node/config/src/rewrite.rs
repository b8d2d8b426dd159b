//! CONFIG REWRITE: changes values in the configuration file, and keeps everything else in it, including comments.

use std::fs::{File, Permissions};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use anyhow::anyhow;
use rivermark_input::text_file::{self, BYTE_ORDER_MARK};
use toml_edit::{DocumentMut, Item, TomlError};

use crate::{Config, SETTINGS};

const READABLE_BY_ALL: u32 = 0o004;
const OF_OWNER: u32 = 0o700;

/// Writes the live settings to the file. A setting that the file does not have is only added if its value is
/// not the default.
///
/// # Errors
/// The file cannot be read, is no longer valid TOML, or cannot be written. In that case it is unchanged.
pub fn rewrite(file: &Path, config: &Config) -> anyhow::Result<()> {
    let text = text_file::read_with_mark(file)?;
    let mut mode = std::fs::metadata(file)?.mode();
    let has_password =
        config.requirepass_file.as_os_str().is_empty() && config.requirepass.get().reveal().is_some();
    // The password may have come from a variable or from CONFIG SET, into a file that was never meant to have one.
    if has_password && mode & READABLE_BY_ALL != 0 {
        mode &= OF_OWNER;
    }
    replace(file, rewritten(&text, config)?.as_bytes(), mode)?;
    Ok(())
}

fn rewritten(text: &str, config: &Config) -> anyhow::Result<String> {
    // The error itself would show the line, which may contain a password.
    let unreadable = |error: TomlError| anyhow!("the file is no TOML any more: {}", error.message());
    let mut document: DocumentMut = text.parse().map_err(unreadable)?;
    let mut values = config.values();
    let defaults = Config::default().values();
    if !config.requirepass_file.as_os_str().is_empty() {
        values.remove("requirepass");
    }
    for setting in SETTINGS.iter().filter(|setting| setting.is_live) {
        let Some(mut new) = values.remove(setting.name) else { continue };
        match document.get_mut(setting.name) {
            Some(item) => {
                // Keeps the whitespace around the value, and the comment after it.
                if let Some(old) = item.as_value() {
                    *new.decor_mut() = old.decor().clone();
                }
                *item = new.into();
            }
            None if new.to_string() == defaults[setting.name].to_string() => {}
            None => {
                document.insert(setting.name, Item::Value(new));
            }
        }
    }
    Ok(restore_encoding(text, &document.to_string()))
}

/// Restores the CRLF line endings and the byte order mark that some Windows editors write. The parsed document has
/// neither.
fn restore_encoding(old: &str, new: &str) -> String {
    let mark = String::from_iter(old.starts_with(BYTE_ORDER_MARK).then_some(BYTE_ORDER_MARK));
    let line_end = if old.contains("\r\n") { "\r\n" } else { "\n" };
    format!("{mark}{}", new.replace("\r\n", "\n").replace('\n', line_end))
}

/// Replaces the file atomically: after a crash there is either the old file or the new one.
fn replace(file: &Path, bytes: &[u8], mode: u32) -> std::io::Result<()> {
    let mut name = file.file_name().unwrap_or_default().to_owned();
    name.push(".rewritten");
    let temporary = file.with_file_name(name);
    let mut new = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    new.set_permissions(Permissions::from_mode(mode))?;
    new.write_all(bytes)?;
    new.sync_all()?;
    std::fs::rename(&temporary, file)?;
    let directory = file.parent().filter(|directory| !directory.as_os_str().is_empty());
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeSetting;

    fn after(text: &str, changes: &[(&str, &str)]) -> String {
        let mut config = Config::default();
        for (name, value) in changes {
            NodeSetting::find(name).expect(name).read_live(&mut config, value).expect(value);
        }
        rewritten(text, &config).expect("TOML")
    }

    #[test]
    fn values_change_and_comments_stay() {
        let text = "# a node\nmaxclients = 5 # few\nport = 7000\n\nprotected-mode = true\n";
        assert_eq!(
            after(text, &[("maxclients", "6"), ("protected-mode", "no"), ("requirepass", "pq")]),
            "# a node\nmaxclients = 6 # few\nport = 7000\n\nprotected-mode = false\nrequirepass = \"pq\"\n"
        );
    }

    #[test]
    fn a_file_that_gets_a_password_is_no_longer_readable_by_all() {
        for (password, before, after) in [("", 0o644, 0o644), ("pq", 0o664, 0o600), ("pq", 0o640, 0o640)] {
            let file = tempfile::NamedTempFile::new().expect("a file");
            std::fs::set_permissions(&file, Permissions::from_mode(before)).expect("it is ours");
            let config = Config::default();
            config.requirepass.set(crate::Secret::new(password));
            rewrite(file.path(), &config).expect("rewritten");
            assert_eq!(std::fs::metadata(&file).expect("it exists").mode() & 0o777, after, "{before:o}");
        }
    }

    #[test]
    fn crlf_and_byte_order_mark_are_kept() {
        let text = "\u{feff}# a node\r\nmaxclients = 5 # few\r\n";
        assert_eq!(after(text, &[("maxclients", "6")]), text.replace('5', "6"));
    }

    #[test]
    fn a_parse_error_does_not_reveal_the_file() {
        let error = rewritten("requirepass = hunter2\n", &Config::default()).expect_err("no TOML");
        assert!(!format!("{error:#}").contains("hunter2"), "{error:#}");
    }

    #[test]
    fn defaults_replace_existing_values_but_are_not_added() {
        let default = Config::default().slowlog_max_len.get().to_string();
        assert_eq!(after("port = 1\n", &[("slowlog-max-len", &default)]), "port = 1\n");
        let text = "slowlog-max-len = 7\n";
        assert_eq!(after(text, &[("slowlog-max-len", &default)]), format!("slowlog-max-len = {default}\n"));
    }

    #[test]
    fn every_live_setting_is_read_back_from_its_file() {
        let node = "id = 1\nrpc-address = \"a:1\"\nresp-address = \"a:2\"\nhttp-address = \"a:3\"";
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), format!("replication = 1\n[[initial-nodes]]\n{node}\n"))
            .expect("written");
        let mut config = Config::load(Some(file.path()), &[]).expect("valid");
        let unusual =
            ["se\"cr\\et ", "18446744073709551615", "-1", "yes", "no", "7", "70", "2mb", "normal 1 2 3"];
        for setting in SETTINGS.iter().filter(|setting| setting.is_live) {
            let default = config.clone();
            let is_changed =
                unusual.iter().any(|text| setting.read_live(&mut config, text).is_ok() && config != default);
            assert!(is_changed, "{} takes one of these", setting.name);
        }
        rewrite(file.path(), &config).expect("rewritten");
        assert_eq!(Config::load(Some(file.path()), &[]).expect("valid"), config);
    }
}
