//! `/v1/streams`, `/v1/groups`, `/v1/series` and `/v1/entries`.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use rivermark_inspect::{EntriesRequest, ErrorBody, Failure, ListRequest, Parameters, SeriesRequest};

use crate::backend::User;

pub async fn answer(route: &str, user: Result<Box<dyn User>, Failure>, query: &Parameters) -> Response {
    let result = async {
        Ok(match route {
            "streams" => Json(user?.streams(ListRequest::parse(query)?).await?).into_response(),
            "series" => Json(user?.series(SeriesRequest::parse(query)?).await?).into_response(),
            "groups" => Json(user?.groups(ListRequest::parse(query)?).await?).into_response(),
            "entries" => Json(user?.entries(EntriesRequest::parse(query)?).await?).into_response(),
            _ => return Err(Failure::Missing(format!("there is no route /v1/{route}"))),
        })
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
