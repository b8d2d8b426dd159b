//! Shell completions and manual pages. They are made from the definition of the command line, so they always match it.
//!
//! The program writes them itself, because `cargo install` installs no other files.

mod exit_codes;
#[cfg(test)]
mod references;

use std::io;
use std::path::Path;

use anyhow::Context;
use clap::Command;
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};

use crate::args::Arguments;

pub fn print_completions(shell: Shell) {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::program(), "rivermark", &mut script);
    rivermark_output::write(&script);
}

/// Writes a page for each command to a directory.
///
/// # Errors
/// The directory cannot be written.
pub fn write_pages(directory: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
    for (name, page) in pages()? {
        let path = directory.join(name);
        std::fs::write(&path, page).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

/// Returns the file name and the text of every page.
fn pages() -> io::Result<Vec<(String, Vec<u8>)>> {
    // The pages of `help COMMAND` would repeat all others.
    let mut program = Arguments::program().disable_help_subcommand(true);
    program.build();
    let mut left = vec![program];
    let mut pages = Vec::new();
    while let Some(command) = left.pop() {
        left.extend(command.get_subcommands().filter(|command| !command.is_hide_set()).cloned());
        pages.push(page(command)?);
    }
    Ok(pages)
}

fn page(command: Command) -> io::Result<(String, Vec<u8>)> {
    let examples = command.get_after_help().map(ToString::to_string);
    let has_commands = command.has_subcommands();
    let exit_codes =
        command.get_bin_name().and_then(|name| exit_codes::of(name.trim_start_matches("rivermark ")));
    let source = format!("rivermark {}", env!("CARGO_PKG_VERSION"));
    let man = Man::new(command).source(source).manual("Rivermark");
    let mut text = Vec::new();
    man.render_title(&mut text)?;
    man.render_name_section(&mut text)?;
    man.render_synopsis_section(&mut text)?;
    man.render_description_section(&mut text)?;
    man.render_options_section(&mut text)?;
    if has_commands {
        man.render_subcommands_section(&mut text)?;
    }
    if let Some(codes) = exit_codes {
        let mut roff = Roff::new();
        roff.control("SH", ["EXIT STATUS"]);
        for (code, meaning) in
            [("0", "Success"), ("1", codes.one), ("2", "The command line is wrong"), ("2", codes.two)]
        {
            if !meaning.is_empty() {
                roff.control("TP", []).text([roman(code)]).text([roman(meaning)]);
            }
        }
        text.extend(roff.to_roff().into_bytes());
    }
    if let Some(examples) = examples {
        text.extend(
            preformatted("EXAMPLES", examples.trim_start_matches("Examples:\n")).to_roff().into_bytes(),
        );
    }
    Ok((man.get_filename(), text))
}

/// A section that keeps its line breaks, because the examples are aligned in columns.
fn preformatted(heading: &str, lines: &str) -> Roff {
    let mut roff = Roff::new();
    roff.control("SH", [heading]).control("nf", []);
    for line in lines.lines() {
        roff.text([roman(line)]);
    }
    roff.control("fi", []);
    roff
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_a_page_that_names_its_flags_and_keeps_its_examples() {
        let pages = pages().expect("memory takes them");
        let page = |name: &str| {
            let (_, text) = pages.iter().find(|(file, _)| file == name).expect(name);
            String::from_utf8(text.clone()).expect("UTF-8")
        };
        assert!(page("rivermark.1").contains("rivermark\\-server(1)"));
        assert!(page("rivermark-server.1").contains("\\-\\-data\\-dir"));
        assert!(page("rivermark-cluster-add-node.1").contains(".SH EXAMPLES\n.nf\n"));
        assert!(page("rivermark-cluster-add-node.1").contains("EXIT STATUS"));
        assert!(!pages.iter().any(|(name, _)| name.contains("help")), "{pages:?}");
    }
}
