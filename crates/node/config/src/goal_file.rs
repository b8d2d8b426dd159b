//! The file that `goal-file` names. Nodes read it again and again, so that an orchestrator can resize a cluster by changing it.

use std::path::Path;

use rivermark_cluster::ConfiguredGoal;
use toml_edit::{Document, Item};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GoalFile {
    pub goal: ConfiguredGoal,
    /// Like `--force` on the command line.
    pub is_forced: bool,
}

impl GoalFile {
    /// # Errors
    /// The cause and the fix, for people.
    pub fn read(path: &Path) -> Result<Self, String> {
        let text = std::fs::read_to_string(path).map_err(|error| format!("it cannot be read: {error}"))?;
        Self::parse(&text)
    }

    fn parse(text: &str) -> Result<Self, String> {
        let document =
            Document::parse(text).map_err(|error| format!("it is not TOML: {}", error.message().trim()))?;
        let mut file = Self::default();
        for (key, item) in document.iter() {
            match key {
                "nodes" => file.goal.nodes = Some(count(text, key, item)?.into()),
                "shards" => file.goal.shards = Some(count(text, key, item)?),
                "replication" => file.goal.replication = Some(count(text, key, item)?),
                "force" => file.is_forced = item.as_bool().ok_or("`force` must be true or false")?,
                _ => {
                    return Err(format!(
                        "it has the key `{key}`: use only `nodes`, `shards`, `replication` and `force`"
                    ));
                }
            }
        }
        Ok(file)
    }
}

/// TOML reads +1 as 1, which its author hardly meant.
fn count(text: &str, key: &str, item: &Item) -> Result<u32, String> {
    let is_signed = item.span().is_some_and(|span| text[span].starts_with('+'));
    let written = item.as_integer().filter(|_| !is_signed);
    let count = written.and_then(|count| u32::try_from(count).ok()).filter(|count| *count > 0);
    count.ok_or_else(|| format!("`{key}` must be a total from 1 on, without a sign or quotes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_from_any_editor_is_read_and_a_mistake_is_named() {
        let goal = ConfiguredGoal { nodes: Some(6), shards: None, replication: Some(3) };
        let text = "\u{feff}# wanted\r\nnodes = 6 # 3 + 3\r\nreplication=3\r\nforce = true";
        assert_eq!(GoalFile::parse(text), Ok(GoalFile { goal, is_forced: true }));
        assert_eq!(GoalFile::parse(""), Ok(GoalFile::default()));
        for (text, reason) in [
            ("node = 6", "the key `node`"),
            ("nodes = '6'", "`nodes` must be a total"),
            ("shards = +1", "`shards` must be a total"),
            ("replication = 0", "`replication` must be a total"),
            ("force = 1", "true or false"),
            ("nodes: 6", "not TOML"),
        ] {
            assert!(GoalFile::parse(text).is_err_and(|error| error.contains(reason)), "{text}");
        }
    }
}
