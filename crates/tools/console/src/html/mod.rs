//! The parts of a page. All markup is in their templates, and no part takes markup from its caller.

mod chart;
mod form;
mod grid;
mod page;
mod plain;
mod span;

pub use chart::{Chart, Metric, Sparkline};
pub use form::{Form, Input};
pub use grid::{Feed, Grid, Heading, Row};
pub use page::{Banner, Block, Frame, Page, Section, Tile};
pub(crate) use span::spans;
pub use span::{Line, Span, Tone, counted, listed, name, sentence};
