//! The value of the setting `redis-version`.

use clap::builder::PossibleValue;
use rivermark_protocol::RedisVersion;
use serde::{Serialize, Serializer};

use super::node_setting::{InvalidValue, NodeSetting, SettingType};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReportedVersion(pub RedisVersion);

impl SettingType for ReportedVersion {
    fn read(&mut self, text: &str, _: &NodeSetting) -> Result<(), InvalidValue> {
        // People copy the version of the server that they replace, such as 7.2.5.
        let is_patch = |rest: &str| rest.strip_prefix('.').is_some_and(|patch| patch.parse::<u16>().is_ok());
        let is_meant = |version: &RedisVersion| {
            text.strip_prefix(version.name()).is_some_and(|rest| rest.is_empty() || is_patch(rest))
        };
        self.0 = RedisVersion::ALL.into_iter().find(is_meant).ok_or_else(|| {
            format!(
                "`{text}` is not supported, expected `7.2` (also for clients of earlier versions) or `8.10`"
            )
        })?;
        Ok(())
    }

    fn words() -> Vec<PossibleValue> {
        RedisVersion::ALL.map(|version| PossibleValue::new(version.name())).to_vec()
    }
}

impl Serialize for ReportedVersion {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.0.name())
    }
}

#[cfg(test)]
mod tests {
    use super::super::Config;
    use super::*;

    #[test]
    fn a_version_may_have_a_patch_number() {
        let setting = NodeSetting::find("redis-version").expect("a setting");
        let read = |text| {
            let mut config = Config::default();
            setting.read(&mut config, text).ok().map(|()| config.redis_version.0.name())
        };
        assert_eq!(["7.2", "7.2.5", "8.10", "8.10.0"].map(read), ["7.2", "7.2", "8.10", "8.10"].map(Some));
        assert_eq!(["", "7", "7.20", "7.2.", "8.1", "8.100"].map(read), [None; 6]);
    }
}
