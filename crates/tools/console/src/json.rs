//! The routes below `/v1/` that need a login.

use axum::Json;
use axum::body::{Body, to_bytes};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use rivermark_inspect::clients::ClientsRequest;
use rivermark_inspect::keys::{KeysRequest, ValueRequest};
use rivermark_inspect::policy::{DeadLettersRequest, PolicyChange, PolicyTarget, TrialRequest};
use rivermark_inspect::question::{ChannelsRequest, DefaultPoliciesRequest, PolicyRequest, UsersRequest};
use rivermark_inspect::queues::QueuesRequest;
use rivermark_inspect::search::SearchRequest;
use rivermark_inspect::usage::UsageRequest;
use rivermark_inspect::{
    EntriesRequest, ErrorBody, Failure, GroupColumn, ListRequest, Parameters, SeriesRequest, StreamColumn,
};

use crate::backend::{Backend, User};
use crate::changes::dialog::Dialog;
use crate::context::RequestContext;
use crate::{commands, policies};

/// How many groups the report of a stream's policy has.
const POLICY_GROUPS_MAX: usize = 1000;
const FORM_BYTES_MAX: usize = 64_000;

pub async fn answer(
    route: &str,
    backend: &dyn Backend,
    user: Result<Box<dyn User>, Failure>,
    query: &Parameters,
) -> Response {
    let result = async {
        Ok(match route {
            "streams" => Json(user?.ask(ListRequest::<StreamColumn>::parse(query)?).await?).into_response(),
            "series" => Json(user?.ask(SeriesRequest::parse(query)?).await?).into_response(),
            "groups" => Json(user?.ask(ListRequest::<GroupColumn>::parse(query)?).await?).into_response(),
            "entries" => Json(user?.ask(EntriesRequest::parse(query)?).await?).into_response(),
            "policy" => Json(
                user?
                    .ask(PolicyRequest { target: PolicyTarget::parse(query)?, groups_max: POLICY_GROUPS_MAX })
                    .await?,
            )
            .into_response(),
            "policy/preview" => {
                Json(policies::removal(&*user?, &PolicyChange::parse("policy/set", query)?).await?)
                    .into_response()
            }
            "preview" => {
                let user = &*user?;
                let now = backend.now();
                let context =
                    RequestContext { backend, user, query, now, is_read_only: false, is_unlocked: false };
                Json(Dialog::prepare(&context, &Parameters::default()).await?.into_preview()?).into_response()
            }
            "default-policies" => Json(user?.ask(DefaultPoliciesRequest).await?).into_response(),
            "dead-letters" => {
                let user = user?;
                let request = DeadLettersRequest::parse(query)?;
                let report = user.ask(PolicyRequest::of(request.source.clone())).await?;
                Json(policies::letters(&*user, &report, request).await?).into_response()
            }
            "policy/trial" => Json(
                policies::trial(&*user?, TrialRequest::of(&PolicyChange::parse("policy/set", query)?))
                    .await?,
            )
            .into_response(),
            "keys" => Json(user?.ask(KeysRequest::parse(query)?).await?).into_response(),
            "value" => Json(user?.ask(ValueRequest::parse(query)?).await?).into_response(),
            "queues" => Json(user?.ask(QueuesRequest::parse(query)?).await?).into_response(),
            "channels" => {
                query.only(&["match"])?;
                Json(user?.ask(ChannelsRequest { pattern: query.text("match") }).await?).into_response()
            }
            "users" => Json(user?.ask(UsersRequest).await?).into_response(),
            "usage" => {
                query.only(&[])?;
                Json(user?.ask(UsageRequest).await?).into_response()
            }
            "search" => Json(user?.ask(SearchRequest::parse(query)?).await?).into_response(),
            "clients" => Json(user?.ask(ClientsRequest::parse(query)?).await?).into_response(),
            _ => return Err(Failure::Missing(format!("there is no route /v1/{route}"))),
        })
    };
    result.await.unwrap_or_else(|failure| refuse(&failure))
}

/// The parameters of a change are in the query string or in a form.
pub async fn change(
    route: &str,
    user: Result<Box<dyn User>, Failure>,
    query: Parameters,
    body: Body,
) -> Response {
    let result = async {
        let user = user?;
        if route == "commands" {
            return Ok(Json(commands::run(&*user, body).await?).into_response());
        }
        let form = to_bytes(body, FORM_BYTES_MAX).await;
        let form =
            form.map_err(|_| format!("the form is incomplete, or larger than {FORM_BYTES_MAX} bytes"))?;
        let change = PolicyChange::parse(route, &query.and(Parameters::parse(&form)))?;
        Ok(Json(policies::apply(&*user, &change).await?).into_response())
    };
    result.await.unwrap_or_else(|failure| refuse(&failure))
}

pub fn refuse(failure: &Failure) -> Response {
    (status(failure), Json(ErrorBody { error: failure.message().to_owned() })).into_response()
}

pub fn status(failure: &Failure) -> StatusCode {
    match failure {
        Failure::Invalid(_) => StatusCode::BAD_REQUEST,
        Failure::NotLoggedIn(_) => StatusCode::UNAUTHORIZED,
        Failure::Forbidden(_) => StatusCode::FORBIDDEN,
        Failure::Missing(_) => StatusCode::NOT_FOUND,
        Failure::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
    }
}
