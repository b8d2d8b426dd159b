//! The flags of `rivermark server` that are derived from settings.

use std::ffi::OsStr;

use clap::builder::{PossibleValue, TypedValueParser};
use clap::error::Error;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, ValueHint};
use rivermark_config::{Config, NodeSetting, SETTINGS};

/// The settings given on the command line, as text. All others are left to the file and the environment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingFlags(pub Vec<(&'static str, String)>);

impl Args for SettingFlags {
    fn augment_args(command: Command) -> Command {
        command.args(SETTINGS.iter().filter_map(flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for SettingFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let flags = SETTINGS.iter().filter(|setting| setting.flag.is_some());
        let given = flags
            .filter_map(|setting| Some((setting.name, matches.get_one::<String>(setting.name)?.clone())));
        Ok(Self(given.collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        self.0.extend(Self::from_arg_matches(matches)?.0);
        Ok(())
    }
}

fn flag(setting: &'static NodeSetting) -> Option<Arg> {
    let value_name = setting.flag?;
    let hint = match value_name {
        "DIR" => ValueHint::DirPath,
        "FILE" => ValueHint::FilePath,
        _ => ValueHint::Unknown,
    };
    let argument = Arg::new(setting.name)
        .long(setting.name)
        .value_name(value_name)
        .value_hint(hint)
        .value_parser(SettingValueParser(setting))
        .help(setting.summary());
    let details = setting.details();
    Some(if details.is_empty() {
        argument
    } else {
        argument.long_help(format!("{}\n\n{details}", setting.summary()))
    })
}

/// Checks a value by the rules of the setting, and keeps the text as it was typed.
#[derive(Clone)]
struct SettingValueParser(&'static NodeSetting);

impl TypedValueParser for SettingValueParser {
    type Value = String;

    fn parse_ref(&self, command: &Command, flag: Option<&Arg>, value: &OsStr) -> Result<String, Error> {
        let setting = self.0;
        let check = move |text: &str| match setting.read(&mut Config::default(), text) {
            Ok(()) => Ok(text.to_owned()),
            Err(refusal) => Err(refusal.reason),
        };
        check.parse_ref(command, flag, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        let words = (self.0.words)();
        (!words.is_empty()).then(|| Box::new(words.into_iter()) as _)
    }
}
