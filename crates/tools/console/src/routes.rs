//! Routes requests, and applies the access checks of each route.

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{Html, IntoResponse, Redirect, Response};
use futures_util::future::BoxFuture;
use rivermark_inspect::{Failure, Parameters, link};
use rivermark_output::human;

use crate::backend::{Backend, Policy, Remote, User};
use crate::changes::dialog::Dialog;
use crate::context::RequestContext;
use crate::gate::{Gate, Principal};
use crate::html::{Banner, Page, Span, Tone, sentence, spans};
use crate::json;
use crate::login::{self, link_with_next};
use crate::origin::Origin;
use crate::ticket::{Signer, Ticket};
use crate::views::{
    channels, clients, cluster, dead_letters, defaults, delayed, entry, frame, functions, group, keys, lists,
    logs, policy, queue, queues, search, stream, usage,
};

const FORM_BYTES_MAX: usize = 4_000_000;
/// Limits the memory that a request without a login can use.
const LOGIN_BYTES_MAX: usize = 64_000;

const ASSETS: [(&str, &str, &str); 4] = [
    ("charts.js", "text/javascript; charset=utf-8", include_str!("../assets/charts.js")),
    ("console.css", "text/css; charset=utf-8", include_str!("../assets/console.css")),
    ("console.js", "text/javascript; charset=utf-8", include_str!("../assets/console.js")),
    ("icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

const HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    ),
    ("cache-control", "no-store"),
    // With `no-referrer`, browsers would also hide the origin of the console's own forms.
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
];

pub struct Console(Gate);

impl Console {
    /// Nodes with the same key accept each other's logins.
    pub fn new(backend: Box<dyn Backend>, policy: Policy, key: &[u8]) -> Self {
        Self(Gate { backend, policy, signer: Signer::new(key) })
    }

    pub fn answer(&self, remote: Remote, request: Request) -> BoxFuture<'_, Response> {
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let mut response = self.route(remote, &head, body).await;
            for (name, value) in HEADERS {
                response.headers_mut().insert(name, HeaderValue::from_static(value));
            }
            response
        })
    }

    /// The user as whom a request sees names on the routes that need no login. `is_protected` is the setting `protected-mode`.
    pub fn reader(&self, remote: Remote, headers: &HeaderMap, is_protected: bool) -> Option<Box<dyn User>> {
        let origin = Origin::of(remote, headers, |host| self.0.backend.advertises(host));
        self.0.reader(origin, headers, is_protected)
    }

    async fn route(&self, remote: Remote, head: &Parts, body: Body) -> Response {
        let gate = &self.0;
        let path = head.uri.path().trim_start_matches('/');
        let origin = Origin::of(remote, &head.headers, |host| gate.backend.advertises(host));
        let query = Parameters::parse(head.uri.query().unwrap_or_default().as_bytes());
        if let Some(route) = path.strip_prefix("v1/").filter(|_| head.method == Method::POST) {
            return json::change(route, gate.authenticate_api_change(origin, &head.headers), query, body)
                .await;
        }
        let is_post =
            head.method == Method::POST && matches!(path, "login" | "logout" | "unlock" | "lock" | "change");
        if !is_post && !matches!(head.method, Method::GET | Method::HEAD) {
            return StatusCode::METHOD_NOT_ALLOWED.into_response();
        }
        if let Some((_, kind, text)) = ASSETS.into_iter().find(|(name, ..)| *name == path) {
            return ([(CONTENT_TYPE, kind)], text).into_response();
        }
        if let Some(route) = path.strip_prefix("v1/") {
            return json::answer(route, &*gate.backend, gate.authenticate_api(origin, &head.headers), &query)
                .await;
        }
        if !path.bytes().all(|byte| byte.is_ascii_lowercase()) {
            return json::refuse(&no_page(path));
        }
        if let Some(packed) = query.text("with") {
            let unpacked = Parameters::parse(&packed.0).and(query.without(&["with"]));
            return Redirect::to(&link(&format!("./{path}"), &unpacked)).into_response();
        }
        let exchange = BrowserRequest {
            gate,
            origin,
            path,
            query,
            now: gate.backend.now(),
            principal: gate.authenticate(origin, &head.headers),
        };
        let result = if is_post { exchange.post(body).await } else { exchange.get().await };
        let response = result.unwrap_or_else(|failure| exchange.refuse(&failure, is_post));
        // A tab that is merely open does not keep a login alive.
        if is_post || head.headers.contains_key("rivermark-refresh") {
            response
        } else {
            exchange.renew(response)
        }
    }
}

fn no_page(path: &str) -> Failure {
    Failure::Missing(format!("there is no page `/{path}`"))
}

/// One request of a browser.
struct BrowserRequest<'a> {
    gate: &'a Gate,
    origin: Origin,
    path: &'a str,
    query: Parameters,
    now: u64,
    principal: Result<Principal, Failure>,
}

impl BrowserRequest<'_> {
    async fn get(&self) -> Result<Response, Failure> {
        let next = login::next(&self.query);
        let page = match self.path {
            "" => cluster::page(&*self.gate.backend, self.context()).await,
            "streams" => lists::streams(&self.context()?).await?,
            "groups" => lists::groups(&self.context()?).await?,
            "stream" if self.query.word("at").is_some() => entry::page(&self.context()?).await?,
            "stream" => match stream::page(&self.context()?).await {
                Err(missing @ Failure::Missing(_)) => {
                    keys::value(&self.context()?).await.map_err(|_| missing)?
                }
                page => page?,
            },
            "delayed" => delayed::page(&self.context()?).await?,
            "keys" => keys::list(&self.context()?).await?,
            "key" => keys::value(&self.context()?).await?,
            "queue" => queue::page(&self.context()?).await?,
            "queues" => queues::page(&self.context()?).await?,
            "script" => functions::script(&self.context()?).await?,
            "channels" => channels::page(&self.context()?).await?,
            "group" => group::page(&self.context()?).await?,
            "failed" => group::failed(&self.context()?).await?,
            "search" => search::page(&self.context()?).await?,
            "clients" => clients::page(&self.context()?).await?,
            "slow" => logs::slow(&self.context()?).await?,
            "policy" => policy::page(&self.context()?).await?,
            "letters" => dead_letters::page(&self.context()?).await?,
            "functions" => functions::page(&self.context()?)?,
            "policies" => defaults::page(&self.context()?).await?,
            "usage" => usage::page(&self.context()?).await?,
            "users" => logs::users(&self.context()?).await?,
            "value" => {
                let (file, value) = entry::download(&self.context()?).await?;
                let disposition = format!("attachment; filename=\"{file}\"");
                let headers =
                    [(CONTENT_TYPE, "application/octet-stream"), (CONTENT_DISPOSITION, &disposition)];
                return Ok((headers, value.0).into_response());
            }
            "login" => {
                self.origin.check_transport(self.gate.policy)?;
                login::login_page(self.origin, &next, None)
            }
            "unlock" => login::unlock_page(self.origin, &next, self.visit_for_change()?.user, &self.token()),
            "change" => {
                let context = self.visit_for_change()?;
                let form = Parameters::default();
                let dialog = Dialog::prepare(&context, &form).await?;
                if !self.is_unlocked() {
                    return Ok(Redirect::to(&link_with_next("unlock", &self.here())).into_response());
                }
                dialog.page(&self.token())
            }
            other => return Err(no_page(other)),
        };
        Ok(self.show(page))
    }

    async fn post(&self, body: Body) -> Result<Response, Failure> {
        let form = self.read_form(body).await?;
        let next = login::next(&self.query);
        let password = form.text("password").unwrap_or_default();
        let redirect = Redirect::to(&next).into_response();
        match self.path {
            "login" => Ok(
                match self.gate.log_in(self.origin, &form.text("user").unwrap_or_default().0, &password.0) {
                    Ok(user) => self.with_ticket(redirect, &*user, Some(Ticket::new(user.name(), self.now))),
                    Err(failure) => {
                        self.show_failure(login::login_page(self.origin, &next, form.text("user")), &failure)
                    }
                },
            ),
            "unlock" => {
                let user = self.visit_for_change()?.user;
                let ticket = self.ticket().unwrap_or_else(|| Ticket::new(user.name(), self.now));
                Ok(match self.gate.log_in(self.origin, &user.name().0, &password.0) {
                    Ok(_) => self.with_ticket(redirect, user, Some(ticket.unlocked(self.now))),
                    Err(failure) => self
                        .show_failure(login::unlock_page(self.origin, &next, user, &self.token()), &failure),
                })
            }
            "lock" => Ok(self.with_ticket(redirect, self.context()?.user, self.ticket().map(Ticket::locked))),
            "logout" => Ok(self.with_ticket(redirect, self.context()?.user, None)),
            _ => self.change(&form).await,
        }
    }

    /// Accepts only forms of the console itself. A visitor without a ticket has no token, and cannot change anything.
    async fn read_form(&self, body: Body) -> Result<Parameters, Failure> {
        let max = if self.principal.is_ok() { FORM_BYTES_MAX } else { LOGIN_BYTES_MAX };
        let body = to_bytes(body, max).await;
        let form = Parameters::parse(&body.map_err(|_| {
            format!("the form is larger than {}: send large entries with a client", human::bytes(max as u64))
        })?);
        let token = form.word("token").unwrap_or_default();
        let has_valid_token =
            self.ticket().is_none_or(|ticket| self.gate.signer.accepts_token(&ticket, &token));
        if self.origin.is_cross_site || !(has_valid_token || self.path == "login") {
            let message = "nothing was changed, because the form comes from another site or an earlier login: open it again";
            return Err(Failure::Forbidden(message.to_owned()));
        }
        Ok(form)
    }

    /// A change that fails shows its form again, with everything that was typed.
    async fn change(&self, form: &Parameters) -> Result<Response, Failure> {
        let context = self.visit_for_change()?;
        let dialog = Dialog::prepare(&context, form).await?;
        if !self.is_unlocked() {
            let message = "nothing was changed, because changes are locked. To keep what you typed, allow them in another tab";
            let actions = spans![Span::link("Allow changes", link_with_next("unlock", &self.here()))];
            return Ok(self.show_failure(
                Page { actions, ..dialog.page(&self.token()) },
                &Failure::Forbidden(message.to_owned()),
            ));
        }
        Ok(match dialog.submit(&context).await {
            Ok(done) => self.show(done.unwrap_or_else(|| dialog.page(&self.token()))),
            Err(failure) => self.show_failure(dialog.page(&self.token()), &failure),
        })
    }

    fn context(&self) -> Result<RequestContext<'_>, Failure> {
        Ok(RequestContext {
            backend: &*self.gate.backend,
            user: &*self.principal.as_ref().map_err(Failure::clone)?.user,
            query: &self.query,
            now: self.now,
            is_read_only: self.gate.policy.is_read_only,
            is_unlocked: self.is_unlocked(),
        })
    }

    fn visit_for_change(&self) -> Result<RequestContext<'_>, Failure> {
        self.gate.check_writable()?;
        self.context()
    }

    fn ticket(&self) -> Option<Ticket> {
        self.principal.as_ref().ok()?.ticket.clone()
    }

    fn token(&self) -> String {
        self.ticket().map(|ticket| self.gate.signer.token(&ticket)).unwrap_or_default()
    }

    fn is_unlocked(&self) -> bool {
        self.ticket().is_some_and(|ticket| self.now < ticket.locks_at)
    }

    fn here(&self) -> String {
        link(self.path, &self.query.without(&["after"]))
    }

    fn renew(&self, response: Response) -> Response {
        match &self.principal {
            Ok(Principal { user, ticket: Some(_) }) => self.with_ticket(response, &**user, self.ticket()),
            _ => response,
        }
    }

    fn with_ticket(&self, response: Response, user: &dyn User, ticket: Option<Ticket>) -> Response {
        let ticket = ticket.map(|ticket| ticket.used(self.now));
        let fingerprint = user.fingerprint();
        let cookie = self
            .gate
            .signer
            .cookie(ticket.as_ref().map(|ticket| (ticket, &fingerprint[..])), self.origin.remote.is_tls);
        ([(SET_COOKIE, cookie)], response).into_response()
    }

    fn show(&self, page: Page) -> Response {
        let framed = frame::wrap(page, self.gate, self.principal.as_ref().ok(), &self.here());
        Html(framed.to_string()).into_response()
    }

    fn show_failure(&self, mut page: Page, failure: &Failure) -> Response {
        page.banners.insert(0, Banner::new(Tone::Bad, sentence(failure.message())));
        (json::status(failure), self.show(page)).into_response()
    }

    fn refuse(&self, failure: &Failure, is_post: bool) -> Response {
        // A view recovers by itself once its stream exists or its shard responds.
        let waiting = |title| {
            if is_post || self.path == "change" { Page::dialog(title) } else { Page::live(title, "") }
        };
        let page = match failure {
            Failure::NotLoggedIn(_) => {
                let next =
                    if is_post && self.path != "change" { login::next(&self.query) } else { self.here() };
                return Redirect::to(&link_with_next("login", &next)).into_response();
            }
            Failure::Invalid(_) => Page::dialog("Invalid request"),
            Failure::Forbidden(_) => Page::dialog("Not allowed"),
            Failure::Missing(_) => waiting("Not found"),
            Failure::Unavailable(_) => waiting("Not available"),
        };
        self.show_failure(page, failure)
    }
}
