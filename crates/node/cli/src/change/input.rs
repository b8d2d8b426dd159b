//! Reads the entries of `rivermark add` from a file or a pipe.

use std::fs::File;
use std::io::{BufRead, BufReader, IsTerminal, stdin};
use std::path::Path;

use anyhow::{anyhow, ensure};
use rivermark_input::fields::{self, Fields};
use rivermark_inspect::COMMANDS_MAX;
use tokio::sync::mpsc;

use super::arguments::AddArguments;

pub type Source = mpsc::Receiver<anyhow::Result<Fields>>;

enum Format {
    Json,
    /// With the delimiter, if one was given.
    Csv(Option<u8>),
    /// With the name of the field.
    Lines(String),
}

pub fn open(arguments: &AddArguments) -> anyhow::Result<Source> {
    let file = arguments.file.clone().filter(|file| file != Path::new("-"));
    ensure!(
        file.is_some() || !stdin().is_terminal(),
        "give fields as NAME=VALUE, or JSON objects with --file or in a pipe"
    );
    let format = match &arguments.lines {
        Some(field) => Format::Lines(field.clone()),
        None if arguments.csv || arguments.delimiter.is_some() => Format::Csv(arguments.delimiter),
        None => Format::Json,
    };
    let has_id = arguments.id.is_some();
    let (sender, source) = mpsc::channel(COMMANDS_MAX);
    std::thread::spawn(move || {
        let send = |fields| sender.blocking_send(Ok(fields)).is_ok();
        let result = match &file {
            None => format.read(stdin().lock(), send).map_err(|error| anyhow!("standard input: {error}")),
            Some(file) => {
                format.read_file(file, has_id, send).map_err(|error| anyhow!("{}: {error}", file.display()))
            }
        };
        if let Err(error) = result {
            let _ = sender.blocking_send(Err(error));
        }
    });
    Ok(source)
}

impl Format {
    fn read(&self, input: impl BufRead, each: impl FnMut(Fields) -> bool) -> Result<(), String> {
        match self {
            Self::Json => fields::read_objects(input, each),
            Self::Csv(delimiter) => fields::read_csv(input, *delimiter, each),
            Self::Lines(field) => fields::read_lines(input, field.as_bytes(), each),
        }
    }

    /// A regular file is checked as a whole first, so that a mistake in it adds nothing.
    fn read_file(&self, file: &Path, has_id: bool, each: impl FnMut(Fields) -> bool) -> Result<(), String> {
        let reader = || File::open(file).map(BufReader::new).map_err(|error| error.to_string());
        let mut count = 0_u64;
        if file.is_file() {
            self.read(reader()?, |_| {
                count += 1;
                true
            })?;
        }
        if has_id && count > 1 {
            return Err(format!("it has {count} entries, but --id is the id of one: leave --id out"));
        }
        self.read(reader()?, each)
    }
}
