//! The audit log: one `tracing` event for each administrative action, under the target `rivermark_audit`.

use std::net::SocketAddr;

/// The user of calls on the RPC port that are made with the cluster's secret or a node's certificate. No ACL user can have a name
/// with a space.
const OPERATOR: &str = "cluster operator";
const WORD_BYTES_MAX: usize = 256;
const WORDS_MAX: usize = 64;

/// An action that has begun. It is logged when this is dropped, so a client that disconnects leaves an event too.
#[derive(Debug)]
pub struct AuditEvent {
    user: String,
    address: String,
    action: &'static str,
    subject: String,
    details: String,
    db: Option<u8>,
    suppressed: Option<u64>,
    outcome: String,
}

impl AuditEvent {
    /// `subject` is what the action is about, such as a key or a user.
    pub fn new(user: &[u8], address: Option<SocketAddr>, action: &'static str, subject: &[u8]) -> Self {
        Self {
            user: shortened(user),
            address: address.map(|address| address.to_string()).unwrap_or_default(),
            action,
            subject: shortened(subject),
            details: String::new(),
            db: None,
            suppressed: None,
            outcome: "unknown".to_owned(),
        }
    }

    /// For a call on the RPC port.
    pub fn of_operator(
        login: Option<&str>,
        address: Option<SocketAddr>,
        action: &'static str,
        subject: &str,
    ) -> Self {
        let user = login.map_or_else(|| OPERATOR.to_owned(), |name| format!("login {name}"));
        Self::new(user.as_bytes(), address, action, subject.as_bytes())
    }

    pub fn in_database(mut self, db: u8) -> Self {
        self.db = Some(db);
        self
    }

    /// So many events like this one were left out since the last.
    pub fn after_suppressed(mut self, count: u64) -> Self {
        self.suppressed = Some(count);
        self
    }

    /// The other arguments. They are logged only after a success, because a mistyped command can have a password anywhere.
    pub fn with_details<'a>(mut self, mut words: impl Iterator<Item = &'a [u8]>) -> Self {
        let quoted = |word: String| {
            if word.is_empty() || word.contains([' ', '"']) { format!("{word:?}") } else { word }
        };
        let kept: Vec<String> = words.by_ref().take(WORDS_MAX).map(shortened).map(quoted).collect();
        self.details = kept.join(" ");
        if words.next().is_some() {
            self.details += " …";
        }
        self
    }

    /// `error` must not quote the request.
    pub fn finish(mut self, error: Option<&str>) {
        error.unwrap_or("ok").clone_into(&mut self.outcome);
    }
}

impl Drop for AuditEvent {
    fn drop(&mut self) {
        // Strings are quoted and escaped in both formats of the log, so that no client can forge a line or a field.
        tracing::info!(
            target: "rivermark_audit",
            user = self.user,
            address = self.address,
            action = self.action,
            db = self.db,
            subject = self.subject,
            details = (self.outcome == "ok" && !self.details.is_empty()).then_some(self.details.as_str()),
            suppressed = self.suppressed,
            outcome = self.outcome,
            "audit"
        );
    }
}

fn shortened(text: &[u8]) -> String {
    let kept = String::from_utf8_lossy(&text[..text.len().min(WORD_BYTES_MAX)]);
    if text.len() > WORD_BYTES_MAX { format!("{kept}…") } else { kept.into_owned() }
}
