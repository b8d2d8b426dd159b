//! Reads the list of initial nodes.

use serde::Deserialize;

use super::InitialNode;
use super::node_setting::{InvalidValue, NodeSetting, SettingType};

#[derive(Deserialize)]
struct Document {
    list: Vec<InitialNode>,
}

impl SettingType for Vec<InitialNode> {
    const IS_LIST: bool = true;

    /// Parses TOML. The quotes around strings may be missing, as in `[{id=1,rpc-address=a:16379}]`, because shells
    /// remove them.
    fn read(&mut self, text: &str, _: &NodeSetting) -> Result<(), InvalidValue> {
        let read = |text: &str| toml_edit::de::from_str::<Document>(&format!("list = {text}"));
        let document = read(text).or_else(|error| read(&with_quotes(text)).map_err(|_| error));
        *self = document.map_err(|error| with_expected_format(error.message()))?.list;
        Ok(())
    }
}

fn with_expected_format(reason: &str) -> String {
    let node =
        r#"{ id = 1, rpc-address = "host:16379", resp-address = "host:6379", http-address = "host:8379" }"#;
    // In TOML, whatever follows [[initial-nodes]] belongs to that node.
    let misplaced = if reason.starts_with("unknown field") {
        ". This node's own settings must come before [[initial-nodes]]"
    } else {
        ""
    };
    format!("{reason}. Write each node as {node}{misplaced}")
}

/// Puts quotes around each value after an equals sign, unless it is a number or has quotes already.
fn with_quotes(text: &str) -> String {
    let mut parts = text.split('=');
    let mut quoted = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (value, rest) = part.split_at(part.find([',', '}']).unwrap_or(part.len()));
        let value = value.trim();
        let is_plain = value.parse::<u64>().is_ok() || value.starts_with(['"', '\'']);
        quoted += &if is_plain { format!("={value}{rest}") } else { format!("=\"{value}\"{rest}") };
    }
    quoted
}
