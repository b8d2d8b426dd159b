//! Who reads a route that needs no login.

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::request::Parts;
use rivermark_console::backend::{Remote, User};
use rivermark_inspect::status::Name;

use super::console::Consoles;
use crate::node::Node;

/// The user whom the console takes the request for, if any.
pub struct Reader(Option<Box<dyn User>>);

impl Reader {
    pub fn may_see(&self, name: &Name) -> bool {
        self.0.as_ref().is_some_and(|user| user.may_see(name))
    }
}

impl FromRequestParts<Arc<Node>> for Reader {
    type Rejection = Infallible;

    async fn from_request_parts(request: &mut Parts, node: &Arc<Node>) -> Result<Self, Infallible> {
        let consoles: &Consoles = request.extensions.get().expect("the routes add it");
        let ConnectInfo::<Remote>(remote) = request.extensions.get().expect("the connection adds it");
        Ok(Self(consoles.internal.reader(*remote, &request.headers, node.config.protected_mode.get())))
    }
}
