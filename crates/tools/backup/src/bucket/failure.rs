//! Why a request failed, and what to do about it.
//!
//! Of a response, only the status, the error code and the region are kept. S3 quotes the request in the rest, with its session
//! token.

use std::error::Error;
use std::iter::successors;

use hyper::StatusCode;
use rivermark_output::printable;

/// These come with a status that is final otherwise: 400, or 200 for the completion of an upload.
const TRANSIENT_CODES: [&str; 8] = [
    "RequestTimeout",
    "ConditionalRequestConflict",
    "InternalError",
    "ServiceUnavailable",
    "SlowDown",
    "Throttling",
    "ThrottlingException",
    "KMS.ThrottlingException",
];
const COLD: &str = "InvalidObjectState";

#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum BucketFailure {
    #[error("{server} answered {}{}: {}", status.as_u16(), code_suffix(code), fix(*status, code, region.as_deref()))]
    Refused { server: String, status: StatusCode, code: String, region: Option<String> },
    #[error("no answer from {server}: {cause}. Check that it is running, the network, and AWS_ENDPOINT_URL")]
    Unreachable { server: String, cause: String },
    #[error(
        "no TLS connection to {server}: {cause}. Its certificate must name this host, and AWS_CA_BUNDLE must have that \
         certificate or its authority's. Or write http:// if it has no TLS"
    )]
    Tls { server: String, cause: String },
    #[error("unexpected answer: {0}. Check that AWS_ENDPOINT_URL names an S3 API")]
    Unexpected(String),
    #[error("{refusal}, and reading the credentials again has failed: {cause}")]
    NotRenewed { refusal: String, cause: String },
}

impl BucketFailure {
    /// `region` is the one that the response's headers give for the bucket.
    pub fn refused(server: String, status: StatusCode, region: Option<&str>, body: &str) -> Self {
        let is_word = |text: &&str| {
            text.len() <= 64 && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte))
        };
        let element = |name: &str| Some(body.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
        let code = element("Code").filter(is_word).unwrap_or_default().to_owned();
        Self::Refused {
            server,
            status,
            code,
            region: region.or(element("Region")).filter(is_word).map(Into::into),
        }
    }

    pub fn is_transient(&self) -> bool {
        match self {
            Self::Refused { status, code, .. } => {
                matches!(status.as_u16(), 408 | 429 | 500 | 502..) || TRANSIENT_CODES.contains(&code.as_str())
            }
            Self::Unreachable { .. } => true,
            Self::Tls { .. } | Self::Unexpected(_) | Self::NotRenewed { .. } => false,
        }
    }

    /// Whether other credentials or certificates could help.
    pub fn may_be_outdated_login(&self) -> bool {
        match self {
            Self::Refused { status, code, .. } => {
                matches!(status.as_u16(), 400 | 401 | 403) && code != COLD && !self.is_transient()
            }
            Self::Tls { .. } => true,
            Self::Unreachable { .. } | Self::Unexpected(_) | Self::NotRenewed { .. } => false,
        }
    }

    pub fn has_status(&self, expected: StatusCode) -> bool {
        matches!(self, Self::Refused { status, .. } if *status == expected)
    }

    pub fn has_code(&self, expected: &str) -> bool {
        matches!(self, Self::Refused { code, .. } if code == expected)
    }

    /// Without the advice, which is about buckets.
    pub fn cause(&self) -> String {
        match self {
            Self::Refused { server, status, code, .. } => {
                format!("{server} answered {}{}", status.as_u16(), code_suffix(code))
            }
            Self::Unreachable { server, cause } | Self::Tls { server, cause } => format!("{server}: {cause}"),
            Self::Unexpected(cause) | Self::NotRenewed { cause, .. } => cause.clone(),
        }
    }
}

impl From<object_store::Error> for BucketFailure {
    fn from(error: object_store::Error) -> Self {
        let known = causes(&error).find_map(|cause| cause.downcast_ref::<Self>());
        known.cloned().unwrap_or_else(|| match error {
            // From a store that does not speak HTTP.
            object_store::Error::NotFound { .. } => {
                Self::refused("the store".to_owned(), StatusCode::NOT_FOUND, None, "<Code>NoSuchKey</Code>")
            }
            _ => Self::Unexpected(root_cause(&error)),
        })
    }
}

/// Whether a read has failed because the object is in a storage class from which it must be retrieved first.
pub(crate) fn is_cold(error: &anyhow::Error) -> bool {
    error.downcast_ref::<BucketFailure>().is_some_and(|failure| failure.has_code(COLD))
}

pub(super) fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    successors(Some(error), |&error| match error.downcast_ref::<std::io::Error>() {
        // An I/O error's `source` skips the error that it wraps.
        Some(wrapper) => wrapper.get_ref().map(|inner| inner as _),
        None => error.source(),
    })
}

pub(crate) fn root_cause(error: &(dyn Error + 'static)) -> String {
    printable(causes(error).last().unwrap_or(error).to_string().as_bytes())
}

fn code_suffix(code: &str) -> String {
    if code.is_empty() { String::new() } else { format!(" ({code})") }
}

fn fix(status: StatusCode, code: &str, region: Option<&str>) -> String {
    let fix = match (status.as_u16(), code) {
        (_, "NoSuchBucket") => "the bucket does not exist. Check its name, or create it",
        (_, "NoSuchKey") => "the object does not exist. Check its name",
        (_, "NoSuchUpload") => "the upload was aborted, perhaps by a lifecycle rule. Back up again",
        (_, "InvalidAccessKeyId") => {
            "it does not know the access key. Check AWS_ACCESS_KEY_ID and AWS_ENDPOINT_URL"
        }
        (_, "SignatureDoesNotMatch") => "the secret key is wrong. Check AWS_SECRET_ACCESS_KEY",
        (_, "ExpiredToken" | "InvalidToken" | "TokenRefreshRequired") => {
            "the session token is invalid or has expired. Renew AWS_SESSION_TOKEN and its keys"
        }
        (_, "RequestTimeTooSkewed") => "the clock of this machine is wrong. Set it",
        (_, COLD) => "the object is archived. Retrieve it from its storage class first",
        (_, "Throttling" | "ThrottlingException" | "KMS.ThrottlingException") => {
            "it limits the rate of requests, usually those to KMS. Set AWS_SSE_BUCKET_KEY_ENABLED=true, or raise AWS_MAX_ATTEMPTS"
        }
        _ if code.starts_with("KMS.") => {
            "it cannot use the KMS key. Check AWS_SSE_KMS_KEY_ID, and that the key is enabled"
        }
        (_, "InvalidPart") => {
            "it rejects the parts of the upload, which may have been damaged on the way. Back up again"
        }
        (301 | 307, _) | (_, "AuthorizationHeaderMalformed") => match region {
            Some(region) => return format!("the bucket is in another region. Set AWS_REGION={region}"),
            None => "the bucket is elsewhere. Check AWS_REGION and AWS_ENDPOINT_URL",
        },
        (401 | 403, _) => {
            "access is denied. Check the credentials, and the permissions that they have for this object. If the bucket's policy \
             demands encryption, set AWS_SERVER_SIDE_ENCRYPTION"
        }
        (412, _) => "the object was replaced while it was read. Run the command again",
        (408 | 429 | 500 | 502.., _) | (_, "InternalError" | "ServiceUnavailable" | "SlowDown") => {
            "it is overloaded or failing. Try again later, or raise AWS_MAX_ATTEMPTS"
        }
        _ => "check the URL, and that AWS_ENDPOINT_URL names an S3 API",
    };
    fix.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_cure_and_quotes_no_request() {
        for (status, body, expected, is_transient) in [
            (400, "<Code>ExpiredToken</Code><Token-0>hunter2</Token-0>", "Renew AWS_SESSION_TOKEN", false),
            (400, "<Code>AuthorizationHeaderMalformed</Code><Region>eu-1</Region>", "AWS_REGION=eu-1", false),
            (400, "<Code>RequestTimeout</Code>", "400 (RequestTimeout)", true),
            (400, "<Code>ThrottlingException</Code>", "those to KMS", true),
            (400, "<Code>KMS.DisabledException</Code>", "AWS_SSE_KMS_KEY_ID", false),
            (403, "<Code>token: hunter2</Code>", "403: access is denied", false),
            (404, "<html>hunter2</html>", "names an S3 API", false),
            (503, "<Code>SlowDown</Code>", "Try again later", true),
        ] {
            let failure =
                BucketFailure::refused("host".into(), StatusCode::from_u16(status).unwrap(), None, body);
            let text = failure.to_string();
            assert!(text.contains(expected) && !text.contains("hunter2"), "{text}");
            assert_eq!(failure.is_transient(), is_transient, "{text}");
        }
    }
}
