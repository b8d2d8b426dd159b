//! Search in the entries of a stream. A request examines entries until its time is up, and returns a cursor from which
//! the next one continues, so that a stream of any size can be searched without holding a node for long.

mod condition;
mod decimal;
mod excerpt;
mod filter;
mod request;
mod scan;
mod text;

pub use self::excerpt::Excerpt;
pub use self::filter::{Filter, FilterError};
pub use self::request::{Order, SearchRequest};
pub use self::scan::{Match, SearchResults, Skipped};
pub(crate) use self::text::find_text;
