//! Which request goes where.

use axum::extract::Request;
use axum::response::Response;
use futures_util::future::BoxFuture;
use rivermark_survey::Parameters;

use crate::backend::{Backend, Policy, Remote};
use crate::gate::Gate;
use crate::json;
use crate::origin::Origin;
use crate::ticket::Seal;

pub struct Console(Gate);

impl Console {
    /// Nodes with the same key accept each other's logins.
    pub fn new(backend: Box<dyn Backend>, policy: Policy, key: &[u8]) -> Self {
        Self(Gate { backend, policy, seal: Seal::new(key) })
    }

    pub fn answer(&self, remote: Remote, request: Request) -> BoxFuture<'_, Response> {
        Box::pin(async move {
            let (head, _) = request.into_parts();
            let origin = Origin::of(remote, &head.headers, |host| self.0.backend.advertises(host));
            let query = Parameters::parse(head.uri.query().unwrap_or_default().as_bytes());
            let route = head.uri.path().trim_start_matches("/v1/");
            json::answer(route, self.0.admit_program(origin, &head.headers), &query).await
        })
    }
}
