//! The request of `/v1/search`.

use serde::{Deserialize, Serialize};

use super::filter::Filter;
use crate::parameters::{Parameters, link};
use crate::request::EntriesRequest;
use crate::text::Id;

const OWN_PARAMETERS: [&str; 4] = ["contains", "where", "order", "cursor"];
const SHARED_PARAMETERS: [&str; 8] =
    ["stream", "db", "from", "to", "group", "limit", "bytes-max", "fields-max"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    NewestFirst,
    OldestFirst,
}

/// Unknown fields are refused, like those of [`Filter`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SearchRequest {
    /// The stream, the range and the group to search, and how much to return. `ids` and `failed` do not apply.
    pub scope: EntriesRequest,
    pub filter: Filter,
    /// The pending entries of a group are always searched from the oldest.
    pub order: Order,
    /// The first id to examine, from an earlier response.
    pub cursor: Option<Id>,
}

impl SearchRequest {
    /// # Errors
    /// A parameter is missing, unknown or has an invalid value.
    pub fn parse(given: &Parameters) -> Result<Self, String> {
        given.only(&[&SHARED_PARAMETERS[..], &OWN_PARAMETERS].concat())?;
        let scope = EntriesRequest::parse(&given.without(&OWN_PARAMETERS))?;
        let text = |name: &str| {
            let mut values = given.all(name).filter(|text| !text.0.is_empty()).cloned();
            let first = values.next();
            let repeated = || format!("`{name}` is given twice: join conditions with `and` in one `where`");
            if values.next().is_some() { Err(repeated()) } else { Ok(first) }
        };
        let conditions = text("where")?.map(|text| String::from_utf8(text.0.into())).transpose();
        let conditions = conditions.map_err(|_| "`where` is not UTF-8: search for bytes with `contains`")?;
        let filter = Filter { contains: text("contains")?, conditions };
        if filter.is_empty() {
            return Err("a search needs `contains` or `where`, as in contains=timeout".to_owned());
        }
        filter.validate().map_err(|error| error.to_string())?;
        let order = match (given.word("order").as_deref(), &scope.group) {
            (None | Some("newest"), None) => Order::NewestFirst,
            (None | Some("oldest"), _) => Order::OldestFirst,
            (Some(other), None) => return Err(format!("`order` takes newest or oldest, not `{other}`")),
            (Some(other), Some(_)) => {
                return Err(format!("with `group`, `order` takes only oldest, not `{other}`"));
            }
        };
        // Such a search would return the same cursor forever.
        if scope.limit == 0 {
            return Err("a search needs a `limit` of 1 or more".to_owned());
        }
        Ok(Self { scope, filter, order, cursor: given.span("cursor")?.map(|(first, _)| first) })
    }

    /// The route and the query string.
    pub fn path(&self) -> String {
        let parameters = (self.scope.parameters().without(&["id", "failed"]))
            .with_all("contains", &self.filter.contains)
            .with_all("where", &self.filter.conditions)
            .with("order", if self.order == Order::NewestFirst { "newest" } else { "oldest" })
            .with_all("cursor", self.cursor.map(|id| id.to_string()));
        link("/v1/search", &parameters)
    }
}
