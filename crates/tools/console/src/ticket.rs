//! A login, kept in a signed cookie. Nodes store nothing about it, so it needs no quorum and outlives its node.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use ring::hmac::{self, HMAC_SHA256, Key};
use rivermark_inspect::Text;
use serde::{Deserialize, Serialize};

const IDLE_MS_MAX: u64 = 30 * 60_000;
const AGE_MS_MAX: u64 = 12 * 60 * 60_000;
const UNLOCKED_MS: u64 = 15 * 60_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    pub user: Text,
    issued_at: u64,
    used_at: u64,
    /// Changes are allowed before this time.
    pub locks_at: u64,
}

impl Ticket {
    pub fn new(user: Text, now: u64) -> Self {
        Self { user, issued_at: now, used_at: now, locks_at: 0 }
    }

    pub fn used(self, now: u64) -> Self {
        Self { used_at: now, ..self }
    }

    pub fn unlocked(self, now: u64) -> Self {
        Self { locks_at: now + UNLOCKED_MS, ..self }
    }

    pub fn locked(self) -> Self {
        Self { locks_at: 0, ..self }
    }
}

/// Signs tickets and forms.
pub struct Signer(Key);

impl Signer {
    pub fn new(key: &[u8]) -> Self {
        Self(Key::new(HMAC_SHA256, key))
    }

    /// Cookies ignore ports. The name is derived from the key, so nodes on one host share a cookie if and only if they
    /// accept each other's. TLS has a name of its own, because a plain page cannot replace a `Secure` cookie.
    pub fn cookie_name(&self, is_tls: bool) -> String {
        format!("rivermark-{}", &self.sign(&[b"name", &[u8::from(is_tls)]])[..8])
    }

    /// The value of `Set-Cookie`. Without a ticket, it deletes the cookie.
    pub fn cookie(&self, ticket: Option<(&Ticket, &[u8])>, is_tls: bool) -> String {
        let value =
            ticket.map(|(ticket, fingerprint)| self.sign_ticket(ticket, fingerprint)).unwrap_or_default();
        let seconds = ticket.map_or(0, |_| IDLE_MS_MAX / 1000);
        let secure = if is_tls { "; Secure" } else { "" };
        // With `Strict`, a link in an alert would lead to the login form.
        format!("{}={value}; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}", self.cookie_name(is_tls))
    }

    fn sign_ticket(&self, ticket: &Ticket, fingerprint: &[u8]) -> String {
        let body = BASE64.encode(serde_json::to_vec(ticket).expect("a ticket is plain data"));
        format!("{body}.{}", self.sign(&[b"ticket", body.as_bytes(), fingerprint]))
    }

    /// The ticket of a cookie, unless it is forged or expired, or its user has changed.
    pub fn verify_ticket(
        &self,
        value: &str,
        now: u64,
        fingerprint: impl FnOnce(&Text) -> Option<Vec<u8>>,
    ) -> Option<Ticket> {
        let (body, signature) = value.split_once('.')?;
        let ticket: Ticket = serde_json::from_slice(&BASE64.decode(body).ok()?).ok()?;
        let is_genuine = self.verify(&[b"ticket", body.as_bytes(), &fingerprint(&ticket.user)?], signature);
        let is_fresh =
            now.abs_diff(ticket.used_at) < IDLE_MS_MAX && now.abs_diff(ticket.issued_at) < AGE_MS_MAX;
        (is_genuine && is_fresh).then_some(ticket)
    }

    /// The CSRF token, which proves that a form comes from a page of this login.
    pub fn token(&self, ticket: &Ticket) -> String {
        self.sign(&[b"token", &ticket.issued_at.to_be_bytes(), &ticket.user.0])
    }

    pub fn accepts_token(&self, ticket: &Ticket, token: &str) -> bool {
        self.verify(&[b"token", &ticket.issued_at.to_be_bytes(), &ticket.user.0], token)
    }

    fn sign(&self, parts: &[&[u8]]) -> String {
        BASE64.encode(hmac::sign(&self.0, &parts.join(&0)))
    }

    fn verify(&self, parts: &[&[u8]], signature: &str) -> bool {
        BASE64
            .decode(signature)
            .is_ok_and(|signature| hmac::verify(&self.0, &parts.join(&0), &signature).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opens(signer: &Signer, cookie: &str, now: u64) -> bool {
        signer.verify_ticket(cookie, now, |_| Some(b"revision 1".to_vec())).is_some()
    }

    #[test]
    fn a_ticket_ends_when_it_is_idle_or_old() {
        let signer = Signer::new(b"key");
        let ticket = Ticket::new(Text::of("ann"), 0);
        let idle = signer.sign_ticket(&ticket, b"revision 1");
        assert!(opens(&signer, &idle, IDLE_MS_MAX - 1) && !opens(&signer, &idle, IDLE_MS_MAX));
        let busy = signer.sign_ticket(&Ticket { used_at: AGE_MS_MAX - 1, ..ticket }, b"revision 1");
        assert!(opens(&signer, &busy, AGE_MS_MAX - 1) && !opens(&signer, &busy, AGE_MS_MAX));
    }

    #[test]
    fn a_ticket_needs_its_key_its_user_and_every_byte() {
        let signer = Signer::new(b"key");
        let ticket = Ticket::new(Text::of("ann"), 5);
        let cookie = signer.sign_ticket(&ticket, b"revision 1");
        assert!(opens(&Signer::new(b"key"), &cookie, 5));
        assert!(!opens(&Signer::new(b"other"), &cookie, 5));
        assert!(!opens(&signer, &signer.sign_ticket(&ticket, b"revision 0"), 5));
        for place in 0..cookie.len() {
            let mut changed = cookie.clone().into_bytes();
            changed[place] ^= 1;
            assert!(
                !opens(&signer, &String::from_utf8_lossy(&changed), 5)
                    && !opens(&signer, &cookie[..place], 5)
            );
        }
    }

    #[test]
    fn a_token_belongs_to_one_login() {
        let signer = Signer::new(b"key");
        let ticket = Ticket::new(Text::of("ann"), 5);
        let token = signer.token(&ticket);
        assert!(signer.accepts_token(&ticket.unlocked(9), &token));
        assert!(!signer.accepts_token(&Ticket::new(Text::of("ann"), 6), &token));
        assert!(!signer.accepts_token(&Ticket::new(Text::of("bob"), 5), &token));
    }
}
