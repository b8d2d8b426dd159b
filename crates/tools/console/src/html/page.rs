//! A page: a title, banners with the most important messages, tiles with statistics, and sections with the details.

use askama::Template;

use super::chart::Chart;
use super::form::Form;
use super::grid::Grid;
use super::span::{Line, Span, Tone};

#[derive(Default)]
pub struct Page {
    pub title: String,
    /// The link of the tab to which the page belongs.
    pub tab: &'static str,
    pub subtitle: Line,
    pub actions: Line,
    pub banners: Vec<Banner>,
    pub tiles: Vec<Tile>,
    pub sections: Vec<Section>,
    /// How often the script fetches the page again. A page with neither this nor `continuation` is a dialog.
    pub refresh_ms: Option<u32>,
    /// Present on the page of a search: the URL from which the script fetches more results, or empty.
    pub continuation: Option<String>,
}

pub struct Banner {
    pub tone: Tone,
    /// Screen readers announce it when it changes, so it should not contain numbers that change often.
    pub headline: Line,
    pub lines: Vec<Line>,
    pub commands: Vec<String>,
}

pub struct Tile {
    label: &'static str,
    value: Line,
    note: Line,
}

#[derive(Default)]
pub struct Section {
    pub title: String,
    pub aside: Line,
    pub blocks: Vec<Block>,
}

pub enum Block {
    Text(Line),
    /// Says why there is nothing to show.
    Empty(Line),
    /// Links to further rows.
    Footer(Line),
    Code(String),
    /// Side by side, where there is space.
    Charts(Vec<Chart>),
    Grid(Grid),
    /// A table of names, values and meanings, which stays compact on a narrow screen.
    Facts(Grid),
    /// Says what is wrong with the form below it.
    Problem(Line),
    /// A table that opens when its label is clicked.
    Folded(String, Grid),
    Form(Form),
}

/// A page with the header and footer that all pages share.
#[derive(Template)]
#[template(path = "page.html", whitespace = "minimize")]
pub struct Frame {
    pub page: Page,
    pub node: u64,
    /// Labels and links.
    pub tabs: Vec<(&'static str, &'static str)>,
    pub account: Line,
    pub account_forms: Vec<Form>,
    /// Links to the other nodes, for when this one stops responding.
    pub elsewhere: Line,
}

impl Page {
    pub fn live(title: &str, tab: &'static str) -> Self {
        Self { tab, refresh_ms: Some(2000), ..Self::dialog(title) }
    }

    pub fn dialog(title: &str) -> Self {
        Self { title: title.to_owned(), ..Self::default() }
    }

    pub fn offers_changes(&self) -> bool {
        let mut blocks = self.sections.iter().flat_map(|section| &section.blocks);
        self.actions.0.iter().any(|span| matches!(span, Span::Button(..)))
            || blocks.any(|block| matches!(block, Block::Form(form) if form.grid.is_some()))
    }
}

impl Banner {
    pub fn new(tone: Tone, headline: Line) -> Self {
        Self { tone, headline, lines: Vec::new(), commands: Vec::new() }
    }

    pub fn line(mut self, line: Line) -> Self {
        self.lines.push(line);
        self
    }
}

impl Tile {
    pub fn new(label: &'static str, value: impl Into<Span>, note: Line) -> Self {
        Self { label, value: Line(vec![value.into()]), note }
    }
}

impl Section {
    pub fn new(title: &str, blocks: impl IntoIterator<Item = Block>) -> Self {
        Self { title: title.to_owned(), aside: Line::default(), blocks: blocks.into_iter().collect() }
    }

    pub fn aside(self, aside: Line) -> Self {
        Self { aside, ..self }
    }
}

impl Block {
    pub fn grid_or(grid: Grid, if_empty: &str) -> Self {
        if grid.rows.is_empty() { Self::Empty(Line(vec![if_empty.into()])) } else { Self::Grid(grid) }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_template_turns_escaping_off() {
        for file in
            std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/templates")).expect("the templates")
        {
            let path = file.expect("readable").path();
            let text = std::fs::read_to_string(&path).expect("readable");
            let filter = text
                .split(|c: char| !c.is_alphanumeric())
                .find(|word| matches!(*word, "safe" | "escape" | "e"));
            assert_eq!((filter, path.extension()), (None, Some("html".as_ref())), "{}", path.display());
        }
    }
}
