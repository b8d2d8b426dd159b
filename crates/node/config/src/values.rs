//! Writes the values of settings: in TOML, in replies to CONFIG GET, and in the log.

use std::collections::BTreeMap;

use serde::Serialize;
use toml_edit::Value;
use toml_edit::ser::ValueSerializer;

use super::{Config, SETTINGS};

impl Config {
    /// Returns the values as the file has them, including passwords.
    pub fn values(&self) -> BTreeMap<&'static str, Value> {
        let fields = self.fields();
        SETTINGS.iter().map(|setting| (setting.name, in_toml(&fields[setting.name]))).collect()
    }

    /// Returns the names and values for CONFIG GET.
    pub fn parameters(&self) -> impl Iterator<Item = (&'static str, String)> {
        let mut values = self.values();
        let shown = SETTINGS.iter().filter(|setting| setting.is_in_config_command());
        shown.filter_map(move |setting| Some((setting.name, in_redis_format(values.remove(setting.name)?))))
    }

    /// Returns all settings for the log, without the passwords.
    pub fn redacted(&self) -> String {
        let mut fields = self.fields();
        for setting in SETTINGS.iter().filter(|setting| setting.is_secret) {
            let value = &mut fields[setting.name];
            if value != "" {
                *value = "***".into();
            }
        }
        fields.to_string()
    }

    fn fields(&self) -> serde_json::Value {
        serde_json::to_value(self).expect("paths were given as text, and all other values can be written")
    }
}

/// TOML has no unsigned 64-bit integers. They can still be read from a quoted string.
fn in_toml(value: &serde_json::Value) -> Value {
    value.serialize(ValueSerializer::new()).unwrap_or_else(|_| value.to_string().into())
}

fn in_redis_format(value: Value) -> String {
    match value {
        Value::String(text) => text.into_value(),
        Value::Boolean(truth) => if truth.into_value() { "yes" } else { "no" }.to_owned(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Live, Secret};
    use super::*;

    #[test]
    fn secrets_are_not_shown() {
        let secret = || Secret::new("hunter2");
        let config =
            Config { requirepass: Live::new(secret()), cluster_secret: secret(), ..Config::default() };
        assert!(!format!("{config:?}{}", config.redacted()).contains("hunter2"));
        // Whoever may set the password of clients may see it, as in Redis.
        let shown: Vec<_> = config.parameters().filter(|(_, value)| value == "hunter2").collect();
        assert_eq!(shown, [("requirepass", "hunter2".to_owned())]);
    }

    #[test]
    fn every_value_round_trips() {
        let node = r#"[{ id = 7, rpc-address = "[::1]:1", resp-address = "a:2", http-address = "a:3" }]"#;
        let mut config = Config::default();
        for (name, value) in
            [("initial-nodes", node), ("maxmemory", "18446744073709551615"), ("role", "router")]
        {
            let setting = SETTINGS.iter().find(|setting| setting.name == name).expect(name);
            setting.read(&mut config, value).expect(name);
        }
        let mut read = Config::default();
        for (setting, (name, value)) in
            SETTINGS.iter().filter(|s| s.is_in_config_command()).zip(config.parameters())
        {
            assert_eq!(setting.name, name);
            setting.read(&mut read, &value).unwrap_or_else(|refusal| panic!("{name}: {refusal:?}"));
        }
        assert_eq!(read, config);
    }
}
