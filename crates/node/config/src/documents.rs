//! Generates `deploy/rivermark.toml` and `docs/reference/settings.md` from the settings: run `UPDATE_DOCS=1 cargo test -p
//! rivermark-config`.

use std::fmt::Write;
use std::path::Path;

use rivermark_cluster::Setting;
use rivermark_cluster::settings::Unit;

use super::{Config, NodeSetting, SETTINGS};

const SAMPLE_HEAD: &str = "\
# The configuration of a Rivermark node. This file lists every key with its default. You can delete the keys
# that you do not change. Each key can also be set in the environment (RIVERMARK_NODE_ID=2), and many with a
# flag (--node-id 2). Flags take precedence over the environment, and the environment over this file. Unknown
# keys are refused.
";
const SAMPLE_WIDTH: usize = 110;

const PAGE_HEAD: &str = "\
# Settings

A node reads its settings from its file (`port = 6379`), from the environment (`RIVERMARK_PORT=6379`) and, for settings with a
flag, from the command line (`--port 6379`). The environment takes precedence over the file, and the command line over both. A
value means the same in each of them. In the file, quotes are optional around numbers and booleans, and needed around anything else,
such as `\"1gb\"`. [The sample file](../../deploy/rivermark.toml) says more about each setting.

| kind | examples | |
|---|---|---|
| sizes | `100mb`, `1.5gb`, `2 GB`, `2GiB`, `512Mi` | As in Redis, `k`, `m` and `g` are powers of 1000, and `kb`, `mb` and `gb` powers of 1024, in any case. A bare number is in the setting's unit |
| durations | `250ms`, `1.5s`, `1h30m`, `2 days` | A bare number is in the setting's unit |
| lists | `\"a b\"`, `\"a, b\"`, `[\"a\", \"b\"]` | Use the last form for items with a comma or a space |
| paths | `/var/lib/rivermark`, `~/data` | `~` is `$HOME`, unless the path exists below a directory that is really named `~` |

The configuration, secrets, passwords, certificates and keys may be saved as UTF-8 with or without a byte order mark, or as UTF-16
with one, and with any line endings.

The variables that Kubernetes and Docker links set for a service named `rivermark`, such as `RIVERMARK_PORT=tcp://10.96.0.5:6379`,
are ignored.

`CONFIG GET` shows all settings except secrets that `CONFIG SET` cannot change. `CONFIG SET` changes the live settings until the
node stops, and `CONFIG REWRITE` writes them to the file.

This page is generated from the descriptions of the settings.
";
const CLUSTER_HEAD: &str = "
## The whole cluster

`CONFIG SET` changes these settings permanently and on all nodes at once. They are not in any file.

| Setting | Default | Values | |
|---|---|---|---|
";

/// Returns the settings under each heading.
fn sections() -> impl Iterator<Item = &'static [NodeSetting]> {
    SETTINGS.chunk_by(|a, b| a.section == b.section)
}

pub fn sample() -> String {
    let defaults = Config::default().values();
    let mut text = SAMPLE_HEAD.to_owned();
    for settings in sections() {
        let _ = writeln!(text, "\n## {}\n", settings[0].section);
        for setting in settings {
            text += &comment(format!("{}. {}", setting.summary(), setting.details()).trim_end());
            if setting.examples.is_empty() {
                let _ = writeln!(text, "{} = {}", setting.name, defaults[setting.name]);
            } else {
                let examples: String = setting.examples.iter().map(|line| format!("  # {line},\n")).collect();
                let _ = writeln!(text, "{} = [\n{examples}]", setting.name);
            }
        }
    }
    text
}

fn comment(text: &str) -> String {
    let mut lines = vec!["#".to_owned()];
    for word in text.split(' ') {
        let last = lines.last_mut().expect("there is one from the start");
        if last.len() + 1 + word.len() <= SAMPLE_WIDTH {
            last.extend([" ", word]);
        } else {
            lines.push(format!("# {word}"));
        }
    }
    lines.join("\n") + "\n"
}

fn page() -> String {
    let defaults = Config::default().values();
    let mut text = PAGE_HEAD.to_owned();
    for settings in sections() {
        let heading = settings[0].section;
        let _ = write!(
            text,
            "\n## {heading}\n\n| Setting | Default | Values | Live | Flag | |\n|---|---|---|---|---|---|\n"
        );
        for setting in settings {
            let default = defaults[setting.name].to_string();
            let default = if default == "\"\"" { String::new() } else { format!("`{default}`") };
            let mark = |is_so: bool| if is_so { "yes" } else { "" };
            let live = mark(setting.is_live);
            let flag = mark(setting.flag.is_some());
            let name = setting.name;
            let values = values(setting);
            let summary = setting.summary();
            let _ = writeln!(text, "| `{name}` | {default} | {values} | {live} | {flag} | {summary} |");
        }
    }
    text += CLUSTER_HEAD;
    for setting in Setting::ALL {
        let spec = setting.spec();
        let values = match spec.unit {
            Unit::YesNo => "`yes`, `no`".to_owned(),
            Unit::PipelineOrder => "`default`, `strict`, `relaxed`".to_owned(),
            Unit::Bytes | Unit::Entries | Unit::Seconds => format!("{} to {}", spec.min, spec.max),
        };
        let default = setting.render(spec.default);
        let summary = spec.summary.trim_end_matches('.');
        let _ = writeln!(text, "| `{}` | `{default}` | {values} | {summary} |", spec.name);
    }
    text
}

fn values(setting: &NodeSetting) -> String {
    match (setting.min, setting.max) {
        (Some(min), Some(max)) => format!("{min} to {max}"),
        (Some(min), None) => format!("from {min}"),
        (None, Some(max)) => format!("up to {max}"),
        (None, None) => {
            let words = (setting.words)();
            words.iter().map(|word| format!("`{}`", word.get_name())).collect::<Vec<_>>().join(", ")
        }
    }
}

#[test]
fn the_sample_file_and_the_docs_are_up_to_date() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    for (file, text) in [("deploy/rivermark.toml", sample()), ("docs/reference/settings.md", page())] {
        let path = root.join(file);
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(&path, &text).expect("docs are writable");
        }
        let found = std::fs::read_to_string(&path).expect(file);
        assert!(found == text, "{file} is stale: run with UPDATE_DOCS=1");
    }
}

#[test]
fn every_setting_is_described() {
    for setting in SETTINGS {
        let is_sentence = !setting.summary().is_empty() && setting.summary().len() <= 130;
        assert!(is_sentence, "{}: the summary fits on one line", setting.name);
        assert!(!(setting.is_secret && setting.flag.is_some()), "{}: all users see flags", setting.name);
    }
}
