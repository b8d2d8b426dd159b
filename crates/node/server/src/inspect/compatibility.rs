//! Lets nodes and command lines of earlier releases exchange statistics with this one. They do not know the states `stuck` and `failing`.

use axum::body::to_bytes;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::{AUTHORIZATION, CONTENT_LENGTH, HOST};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use rivermark_inspect::GroupState;
use serde_json::Value;

/// The gRPC metadata by which a node says that it needs no [`downgrade_response`].
pub(super) const KNOWS_ALL_STATES: &str = "rivermark-all-states";
const NEW_STATES: [GroupState; 2] = [GroupState::Stuck, GroupState::Failing];

/// Removes the new states from the filter of a request that a node has rejected. Returns whether to send it again.
pub(super) fn downgrade_filter(states: &mut Vec<GroupState>) -> bool {
    let before = states.len();
    states.retain(|state| !NEW_STATES.contains(state));
    // Without any state, it would ask for all.
    (1..before).contains(&states.len())
}

/// The command line of an earlier release fails at a state that it does not know. Unlike other HTTP clients, it sends no
/// header but these two.
pub async fn serve_earlier_command_lines(request: Request, next: Next) -> Response {
    let is_earlier = matches!(request.uri().path(), "/v1/streams" | "/v1/groups")
        && request.headers().keys().all(|name| [HOST, AUTHORIZATION].contains(name));
    let response = next.run(request).await;
    if !is_earlier || response.status() != StatusCode::OK {
        return response;
    }
    let (mut head, body) = response.into_parts();
    head.headers.remove(CONTENT_LENGTH);
    match to_bytes(body, usize::MAX).await {
        Ok(body) => Response::from_parts(head, downgrade_response(&body).into()),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

pub(super) fn downgrade_response(response: &[u8]) -> Bytes {
    let mut value = serde_json::from_slice(response).expect("this node has encoded it");
    downgrade(&mut value);
    value.to_string().into()
}

/// Users' text is never the name of a member.
fn downgrade(value: &mut Value) {
    let ok = GroupState::Ok.name();
    match value {
        Value::Array(items) => items.iter_mut().for_each(downgrade),
        Value::Object(members) => {
            for (name, member) in members {
                match (&**name, member) {
                    ("state", state) if NEW_STATES.iter().any(|new| *state == new.name()) => {
                        *state = ok.into()
                    }
                    ("groups", Value::Object(counts)) => {
                        let names = NEW_STATES.map(GroupState::name).into_iter().chain([ok]);
                        let sum = names.filter_map(|name| counts.remove(name)?.as_u64()).reduce(|a, b| a + b);
                        counts.extend(sum.map(|sum| (ok.to_owned(), sum.into())));
                    }
                    (_, other) => downgrade(other),
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn earlier_releases_get_only_what_they_can_read() {
        let response = |state: &str, groups: Value| json!([{ "totals": { "groups": groups }, "rows": [{ "group": "stuck", "state": state }] }]);
        let new = response("stuck", json!({ "ok": 1, "stuck": 2, "failing": 4, "losing": 8 }));
        let old: Value = serde_json::from_slice(&downgrade_response(new.to_string().as_bytes())).unwrap();
        assert_eq!(old, response("ok", json!({ "ok": 7, "losing": 8 })));
    }

    #[test]
    fn a_filter_for_new_states_never_becomes_one_for_all() {
        let downgraded = |mut states: Vec<GroupState>| downgrade_filter(&mut states).then_some(states);
        assert_eq!(downgraded(vec![GroupState::Stuck, GroupState::Ok]), Some(vec![GroupState::Ok]));
        assert_eq!((downgraded(vec![GroupState::Stuck]), downgraded(vec![GroupState::Ok])), (None, None));
    }
}
