//! Authenticates requests.

use axum::http::HeaderMap;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rivermark_inspect::Failure;

use crate::backend::{Backend, Policy, User};
use crate::origin::{Origin, header};
use crate::ticket::{Signer, Ticket};

const DEFAULT_USER: &[u8] = b"default";

pub struct Gate {
    pub backend: Box<dyn Backend>,
    pub policy: Policy,
    pub signer: Signer,
}

pub struct Principal {
    pub user: Box<dyn User>,
    /// `None` for a visitor who acts as `default` without having logged in.
    pub ticket: Option<Ticket>,
}

impl Gate {
    /// An empty name stands for `default`.
    pub fn log_in(&self, origin: Origin, name: &[u8], password: &[u8]) -> Result<Box<dyn User>, Failure> {
        origin.check_transport(self.policy)?;
        let name = if name.is_empty() { DEFAULT_USER } else { name };
        self.check_origin(origin, self.backend.log_in(name, password, origin.remote.address)?)
    }

    /// Authenticates a browser by its cookie, or else as `default`.
    pub fn authenticate(&self, origin: Origin, headers: &HeaderMap) -> Result<Principal, Failure> {
        origin.check_transport(self.policy)?;
        let default = self.backend.user(DEFAULT_USER, origin.remote.address)?;
        let default =
            default.filter(|user| !user.needs_password()).map(|user| Principal { user, ticket: None });
        let Some(Principal { user, ticket }) = self.by_cookie(origin, headers).or(default) else {
            return Err(Failure::NotLoggedIn("log in with a user name and a password".to_owned()));
        };
        Ok(Principal { user: self.check_origin(origin, user)?, ticket })
    }

    /// Like [`Self::authenticate`], but also accepts HTTP Basic. No response ever asks for it, so browsers don't send it on
    /// their own.
    pub fn authenticate_api(&self, origin: Origin, headers: &HeaderMap) -> Result<Box<dyn User>, Failure> {
        let Some(given) = header(headers, "authorization") else {
            return Ok(self.authenticate(origin, headers)?.user);
        };
        let encoded = given.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"));
        let decoded =
            encoded.and_then(|(_, encoded)| BASE64_STANDARD.decode(encoded.trim()).ok()).unwrap_or_default();
        let Some(colon) = decoded.iter().position(|byte| *byte == b':') else {
            return Err(Failure::NotLoggedIn(
                "`Authorization` must be HTTP Basic, as `curl -u USER` sends it".to_owned(),
            ));
        };
        self.log_in(origin, &decoded[..colon], &decoded[colon + 1..])
    }

    /// The user as whom a request sees names on the routes that need no login. Wrong credentials are no error there.
    ///
    /// If `default` needs no password and the client port takes connections from anywhere, the names are no secret to anybody.
    pub fn reader(&self, origin: Origin, headers: &HeaderMap, is_protected: bool) -> Option<Box<dyn User>> {
        match self.authenticate_api(origin, headers) {
            Ok(user) => Some(user),
            Err(_) if is_protected || self.policy.needs_tls => None,
            Err(_) => {
                let default = self.backend.user(DEFAULT_USER, origin.remote.address).ok()?;
                default.filter(|user| !user.needs_password())
            }
        }
    }

    /// A change needs HTTP Basic even for a user without a password, so that no cookie and no web page can make one.
    pub fn authenticate_api_change(
        &self,
        origin: Origin,
        headers: &HeaderMap,
    ) -> Result<Box<dyn User>, Failure> {
        self.check_writable()?;
        // Browsers do repeat the credentials that a proxy has asked for.
        if origin.is_cross_site {
            return Err(Failure::Forbidden(
                "nothing was changed, because the request comes from another site".to_owned(),
            ));
        }
        if !headers.contains_key("authorization") {
            let message = "a change needs HTTP Basic, as `curl -u USER` sends it; without a password, use `-u default:`";
            return Err(Failure::NotLoggedIn(message.to_owned()));
        }
        self.authenticate_api(origin, headers)
    }

    pub fn check_writable(&self) -> Result<(), Failure> {
        if self.policy.is_read_only {
            return Err(Failure::Forbidden("the setting `console` is \"read-only\" on this node".to_owned()));
        }
        Ok(())
    }

    fn by_cookie(&self, origin: Origin, headers: &HeaderMap) -> Option<Principal> {
        // Other programs on the same host may have set cookies that are not ASCII.
        let cookies = String::from_utf8_lossy(headers.get("cookie")?.as_bytes());
        let prefix = format!("{}=", self.signer.cookie_name(origin.remote.is_tls));
        let value = cookies.split(';').find_map(|cookie| cookie.trim().strip_prefix(&prefix))?;
        let mut user = None;
        let ticket = self.signer.verify_ticket(value, self.backend.now(), |name| {
            user = self.backend.user(&name.0, origin.remote.address).ok()?;
            user.as_ref().map(|user| user.fingerprint())
        })?;
        Some(Principal { user: user?, ticket: Some(ticket) })
    }

    fn check_origin(&self, origin: Origin, user: Box<dyn User>) -> Result<Box<dyn User>, Failure> {
        if !user.needs_password() {
            origin.check_without_password(self.policy)?;
        }
        Ok(user)
    }
}
