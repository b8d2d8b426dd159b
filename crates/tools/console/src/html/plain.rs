//! Parts of a page as plain text, for the terminal.

use super::page::Block;
use super::span::{Line, Span};

impl Block {
    pub fn plain_lines(&self) -> Vec<String> {
        match self {
            Self::Text(line) | Self::Empty(line) | Self::Problem(line) => vec![line.plain()],
            Self::Grid(grid) => {
                let rows = grid.rows.iter().map(|row| {
                    let cells = grid.headings.iter().zip(&row.cells);
                    let cells = cells
                        .map(|(heading, cell)| format!("{}: {}", heading.label.to_lowercase(), cell.plain()));
                    format!("  {}", cells.collect::<Vec<_>>().join(", "))
                });
                rows.collect()
            }
            _ => Vec::new(),
        }
    }
}

impl Line {
    fn plain(&self) -> String {
        // A link after the text offers another change, which only a browser can follow.
        let spans = match &self.0[..] {
            [text @ .., Span::Link(..)] if !text.is_empty() => text,
            all => all,
        };
        let texts = spans.iter().map(|span| match span {
            Span::Text(text)
            | Span::Muted(text)
            | Span::Code(text)
            | Span::Preformatted(text)
            | Span::Link(text, _)
            | Span::Time(_, text) => text.clone(),
            Span::Badge(text, _) => format!("{}.", text.trim_end_matches('.')),
            Span::Field(name, value) => format!("{name}={value} "),
            _ => String::new(),
        });
        texts.collect::<String>().trim_end().to_owned()
    }
}
