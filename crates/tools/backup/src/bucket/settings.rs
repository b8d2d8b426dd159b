//! Where the store is and who we are, from the variables and files that the AWS CLI reads.
//!
//! No type here implements `Debug`, and no error quotes a value, because they may be secret.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use object_store::aws::AmazonS3ConfigKey as Key;
use reqwest::Url;
use rivermark_input::text_file;

const DEFAULT_REGION: &str = "us-east-1";
const DEFAULT_ATTEMPTS: usize = 10;
pub(super) const NO_CREDENTIALS: &str =
    "found no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE";

/// With one of these, a profile stands for another identity than its keys or the machine's role.
const OTHER_IDENTITIES: [&str; 6] = [
    "role_arn",
    "credential_process",
    "sso_session",
    "sso_start_url",
    "web_identity_token_file",
    "login_session",
];
const EXPORT: &str = "run `eval \"$(aws configure export-credentials --format env)\"` first";

/// Looks up an environment variable.
type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(super) struct Settings {
    /// `None` for Amazon's own.
    pub endpoint: Option<String>,
    pub region: String,
    pub credentials: Credentials,
    pub ca_bundle: Option<PathBuf>,
    pub attempts: usize,
    /// The options for server-side encryption. Without any, the bucket's default applies.
    pub encryption: Vec<(Key, String)>,
}

/// Each kind has its options for the client.
pub(super) enum Credentials {
    Keys(Vec<(Key, String)>),
    /// A role that STS grants for a token, as in Kubernetes.
    WebIdentity(Vec<(Key, String)>),
    /// The role of the container or the machine, from a link-local service.
    Metadata(Vec<(Key, String)>),
    /// The role of a container whose token, if it has one, is not in a file.
    Container {
        options: Vec<(Key, String)>,
        token: Option<String>,
    },
}

/// The host of one of Amazon's services. Each partition has its own domain.
pub(super) fn amazon_host(service: &str, region: &str) -> String {
    const DOMAINS: [(&str, &str); 6] = [
        ("cn-", "amazonaws.com.cn"),
        ("eusc-", "amazonaws.eu"),
        ("us-iso-", "c2s.ic.gov"),
        ("us-isob-", "sc2s.sgov.gov"),
        ("us-isof-", "csp.hci.ic.gov"),
        ("eu-isoe-", "cloud.adc-e.uk"),
    ];
    let domain = DOMAINS.into_iter().find(|(prefix, _)| region.starts_with(prefix));
    format!("{service}.{region}.{}", domain.map_or("amazonaws.com", |(_, domain)| domain))
}

impl Settings {
    pub fn from_environment() -> anyhow::Result<Self> {
        Self::of(&|name| std::env::var(name).ok())
    }

    fn of(variables: Variables<'_>) -> anyhow::Result<Self> {
        // Mounted secrets often end with a newline, and templates leave variables empty.
        let variable = |name: &str| {
            variables(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
        };
        let profile = Profile::read(&variable)?;
        let setting = |names: &[&str], key| names.iter().find_map(|name| variable(name)).or(profile.get(key));
        let region = setting(&["AWS_REGION", "AWS_DEFAULT_REGION"], "region");
        ensure!(
            region
                .iter()
                .flat_map(|name| name.bytes())
                .all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b)),
            "the region is invalid: set AWS_REGION to a name such as eu-central-1"
        );
        let attempts = setting(&["AWS_MAX_ATTEMPTS"], "max_attempts")
            .map_or(Some(DEFAULT_ATTEMPTS), |text| text.parse().ok().filter(|attempts| *attempts > 0));
        let ignores_endpoint =
            setting(&["AWS_IGNORE_CONFIGURED_ENDPOINT_URLS"], "ignore_configured_endpoint_urls");
        let ignores_endpoints = ignores_endpoint.is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let endpoint_of = |service: &str| {
            let names = [&format!("AWS_ENDPOINT_URL_{}", service.to_uppercase()), "AWS_ENDPOINT_URL"];
            let url = names
                .into_iter()
                .find_map(variable)
                .map_or_else(|| profile.endpoint(service), |url| Ok(Some(url)))?;
            url.filter(|_| !ignores_endpoints).map(|url| parse_endpoint(&url, names[0])).transpose()
        };
        let region = region.unwrap_or_else(|| DEFAULT_REGION.to_owned());
        let endpoint = endpoint_of("s3")?;
        let mut credentials = credentials(&variable, &profile)?;
        if let Credentials::WebIdentity(options) = &mut credentials {
            // The general setting applies to STS too, but a host of Amazon's serves only one service.
            let sts = endpoint_of("sts")?
                .filter(|url| Some(url) != endpoint.as_ref() || !url.contains(".amazonaws."));
            options.push((
                Key::StsEndpoint,
                sts.unwrap_or_else(|| format!("https://{}", amazon_host("sts", &region))),
            ));
        }
        Ok(Self {
            endpoint,
            region,
            attempts: attempts.context("AWS_MAX_ATTEMPTS must be a number, at least 1")?,
            ca_bundle: setting(&["AWS_CA_BUNDLE"], "ca_bundle").map(PathBuf::from),
            credentials,
            encryption: encryption(&variable)?,
        })
    }
}

fn encryption(variable: Variables<'_>) -> anyhow::Result<Vec<(Key, String)>> {
    const NAMES: [&str; 3] =
        ["AWS_SERVER_SIDE_ENCRYPTION", "AWS_SSE_KMS_KEY_ID", "AWS_SSE_BUCKET_KEY_ENABLED"];
    let [kind, key_id, bucket_key] = NAMES.map(variable);
    let has_kms_option = key_id.is_some() || bucket_key.is_some();
    let kind = match kind.map(|kind| kind.to_ascii_lowercase()).as_deref() {
        None if !has_kms_option => return Ok(Vec::new()),
        None | Some("aws:kms") => "aws:kms",
        Some("aws:kms:dsse") => "aws:kms:dsse",
        Some("aes256") if !has_kms_option => "AES256",
        Some("aes256") => bail!("{} and {} need {}=aws:kms", NAMES[1], NAMES[2], NAMES[0]),
        Some(_) => bail!("{} must be aws:kms, aws:kms:dsse or AES256", NAMES[0]),
    };
    let bucket_key = bucket_key.map(|value| value.to_ascii_lowercase());
    ensure!(
        matches!(bucket_key.as_deref(), None | Some("true" | "false")),
        "{} must be true or false",
        NAMES[2]
    );
    let options = NAMES.into_iter().zip([Some(kind.to_owned()), key_id, bucket_key]);
    options
        .filter_map(|(name, value)| Some((name, value?)))
        .map(|(name, value)| Ok((name.to_ascii_lowercase().parse()?, value)))
        .collect()
}

/// The response has keys, so Amazon allows only some hosts without TLS.
fn container_credentials(url: String, token: Option<String>) -> anyhow::Result<Credentials> {
    const AGENTS: [&str; 4] = ["localhost", "169.254.170.2", "169.254.170.23", "[fd00:ec2::23]"];
    let is_allowed = |url: Url| {
        let host = url.host_str().unwrap_or_default();
        let is_loopback =
            host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        url.scheme() == "https" || (url.scheme() == "http" && (is_loopback || AGENTS.contains(&host)))
    };
    ensure!(
        Url::parse(&url).is_ok_and(is_allowed),
        "AWS_CONTAINER_CREDENTIALS_FULL_URI must begin with https://, or name a loopback address or the agent of ECS or EKS"
    );
    let options = vec![
        (Key::ContainerCredentialsFullUri, url),
        (Key::ContainerAuthorizationTokenFile, "/dev/null".to_owned()),
    ];
    Ok(Credentials::Container { options, token })
}

fn parse_endpoint(text: &str, variable: &str) -> anyhow::Result<String> {
    let is_plain = |url: &Url| {
        ["http", "https"].contains(&url.scheme())
            && (url.username(), url.password(), url.query(), url.fragment()) == ("", None, None, None)
    };
    let url = Url::parse(text).ok().filter(|url| is_plain(url) && url.as_str().parse::<hyper::Uri>().is_ok());
    let url = url.with_context(|| {
        format!("the endpoint is invalid: set AWS_ENDPOINT_URL or {variable} to https://HOST[:PORT] or http://HOST[:PORT], without a login")
    })?;
    Ok(url.as_str().trim_end_matches('/').to_owned())
}

fn credentials(variable: Variables<'_>, profile: &Profile) -> anyhow::Result<Credentials> {
    if let Some(keys) = keys(variable)? {
        return Ok(keys);
    }
    if let Some(key) = OTHER_IDENTITIES.into_iter().find(|key| profile.get(key).is_some()) {
        bail!("the profile {} has `{key}`, which is not supported: {EXPORT}", profile.name);
    }
    let in_profile = keys(&|name| profile.get(&name.to_ascii_lowercase()));
    if let Some(keys) = in_profile.with_context(|| format!("in the profile {}", profile.name))? {
        return Ok(keys);
    }
    // The role of the machine would be another identity than the one that was asked for.
    ensure!(
        !profile.is_chosen,
        "the profile {} does not exist or has no keys: correct AWS_PROFILE, or {EXPORT}",
        profile.name
    );
    let all = |options: &[(Key, &str)]| -> Option<Vec<_>> {
        options.iter().map(|(key, name)| Some((*key, variable(name)?))).collect()
    };
    if let Some(mut options) =
        all(&[(Key::WebIdentityTokenFile, "AWS_WEB_IDENTITY_TOKEN_FILE"), (Key::RoleArn, "AWS_ROLE_ARN")])
    {
        options.extend(variable("AWS_ROLE_SESSION_NAME").map(|name| (Key::RoleSessionName, name)));
        return Ok(Credentials::WebIdentity(options));
    }
    let of_container =
        all(&[(Key::ContainerCredentialsRelativeUri, "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")]).or(all(&[
            (Key::ContainerCredentialsFullUri, "AWS_CONTAINER_CREDENTIALS_FULL_URI"),
            (Key::ContainerAuthorizationTokenFile, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
        ]));
    if let Some(options) = of_container {
        return Ok(Credentials::Metadata(options));
    }
    if let Some(url) = variable("AWS_CONTAINER_CREDENTIALS_FULL_URI") {
        return container_credentials(url, variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"));
    }
    if variable("AWS_EC2_METADATA_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        bail!(NO_CREDENTIALS);
    }
    let service = variable("AWS_EC2_METADATA_SERVICE_ENDPOINT").map(|url| parse_endpoint(&url, "").ok());
    let service =
        service.map(|url| url.context("AWS_EC2_METADATA_SERVICE_ENDPOINT is not a URL")).transpose()?;
    Ok(Credentials::Metadata(service.map(|url| (Key::MetadataEndpoint, url)).into_iter().collect()))
}

fn keys(lookup: Variables<'_>) -> anyhow::Result<Option<Credentials>> {
    const NAMES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
    let values = NAMES.map(lookup);
    match &values {
        [None, None, _] => return Ok(None),
        [Some(_), Some(_), _] => {}
        _ => bail!("only one of {} and {} is set: set both", NAMES[0], NAMES[1]),
    }
    for (name, value) in NAMES.iter().zip(&values) {
        // The client panics at what a header cannot hold.
        ensure!(
            !value.as_ref().is_some_and(|value| value.contains(char::is_control)),
            "{name} contains a line break or another control character: copy it again"
        );
    }
    let options = [Key::AccessKeyId, Key::SecretAccessKey, Key::Token].into_iter().zip(values);
    Ok(Some(Credentials::Keys(options.filter_map(|(key, value)| Some((key, value?))).collect())))
}

/// A section of `~/.aws/credentials` and of `~/.aws/config`.
struct Profile {
    name: String,
    is_chosen: bool,
    values: Vec<(String, String)>,
    /// The text of the files.
    files: Vec<String>,
}

impl Profile {
    fn read(variable: Variables<'_>) -> anyhow::Result<Self> {
        let chosen = variable("AWS_PROFILE").or_else(|| variable("AWS_DEFAULT_PROFILE"));
        let is_chosen = chosen.is_some();
        let name = chosen.unwrap_or_else(|| "default".to_owned());
        let mut files = Vec::new();
        for (path_variable, file) in
            [("AWS_SHARED_CREDENTIALS_FILE", "credentials"), ("AWS_CONFIG_FILE", "config")]
        {
            let given = variable(path_variable).map(PathBuf::from);
            let usual = variable("HOME").map(|home| Path::new(&home).join(".aws").join(file));
            let Some(path) = given.as_ref().or(usual.as_ref()) else { continue };
            match text_file::read(path) {
                Ok(text) => files.push(text),
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
                // After `sudo -u`, or in a sandboxed service, the home directory may be closed.
                Err(error) if error.kind() == ErrorKind::PermissionDenied && given.is_none() => {}
                Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
            }
        }
        let values = files.iter().flat_map(|text| section(text, "profile", &name)).collect();
        Ok(Self { name, is_chosen, values, files })
    }

    fn endpoint(&self, service: &str) -> anyhow::Result<Option<String>> {
        let Some(name) = self.get("services") else { return Ok(self.get("endpoint_url")) };
        let services: Vec<_> = self.files.iter().flat_map(|text| section(text, "services", &name)).collect();
        ensure!(
            !services.is_empty(),
            "the profile {} names `[services {name}]`, which is missing or empty",
            self.name
        );
        let own = services.into_iter().find(|(key, _)| *key == format!("{service}.endpoint_url"));
        Ok(own.map(|(_, url)| url).or_else(|| self.get("endpoint_url")))
    }

    fn get(&self, key: &str) -> Option<String> {
        self.values
            .iter()
            .find(|(name, value)| name == key && !value.is_empty())
            .map(|(_, value)| value.clone())
    }
}

/// The keys and values under `[kind name]`, or for a profile `[name]`. Keys that are indented below `s3 =` begin with `s3.`.
fn section(text: &str, kind: &str, name: &str) -> Vec<(String, String)> {
    let mut values = Vec::new();
    let mut is_inside = false;
    let mut parent = None::<(usize, String)>;
    for line in text.lines().filter(|line| !line.trim_start().starts_with(['#', ';'])) {
        let indent = line.len() - line.trim_start().len();
        if let Some((header, _)) = line.trim_start().strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            let (own_kind, own) = header.trim().split_once(' ').unwrap_or(("profile", header));
            is_inside = header == name || (own_kind == kind && own.trim().trim_matches('"') == name);
            parent = None;
            is_inside &= kind == "profile" || own_kind == kind;
        } else if is_inside && let Some((key, value)) = line.split_once('=') {
            let key = key.trim().to_ascii_lowercase();
            let value = value.trim().to_owned();
            if let Some((_, parent)) = parent.as_ref().filter(|(outer, _)| indent > *outer) {
                values.push((format!("{parent}.{key}"), value));
            } else {
                parent = value.is_empty().then(|| (indent, key.clone()));
                values.push((key, value));
            }
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: &str = "AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=hunter2";

    /// Describes the settings that follow from variables, which have spaces between them.
    fn describe(variables: &str) -> String {
        let lookup = |name: &str| {
            variables.split(' ').find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
        };
        let settings = match Settings::of(&lookup) {
            Ok(settings) => settings,
            Err(error) => return format!("{error:#}"),
        };
        let (kind, options) = match settings.credentials {
            Credentials::Keys(options) => ("keys", options),
            Credentials::WebIdentity(options) => ("web", options),
            Credentials::Metadata(options) => ("metadata", options),
            Credentials::Container { options, .. } => ("container", options),
        };
        let values: Vec<_> = options.into_iter().chain(settings.encryption).map(|(_, value)| value).collect();
        format!("{} {} {kind}({})", settings.endpoint.unwrap_or_default(), settings.region, values.join(" "))
    }

    #[test]
    fn the_more_specific_variable_wins() {
        for (variables, expected) in [
            ("AWS_REGION= AWS_SESSION_TOKEN=token\n", " us-east-1 keys(id hunter2 token)"),
            ("AWS_DEFAULT_REGION=b AWS_ENDPOINT_URL=http://b:1/", "http://b:1 b keys(id hunter2)"),
            ("AWS_DEFAULT_REGION=b AWS_REGION=a", " a keys(id hunter2)"),
            (
                "AWS_ENDPOINT_URL=http://b AWS_ENDPOINT_URL_S3=https://a",
                "https://a us-east-1 keys(id hunter2)",
            ),
        ] {
            assert_eq!(describe(&format!("{KEYS} {variables}")), expected);
        }
    }

    #[test]
    fn sts_is_asked_at_its_own_endpoint_or_in_the_domain_of_the_region() {
        for (variables, expected) in [
            ("AWS_REGION=cn-north-1", "https://sts.cn-north-1.amazonaws.com.cn"),
            ("AWS_REGION=eusc-de-east-1", "https://sts.eusc-de-east-1.amazonaws.eu"),
            ("AWS_REGION=us-gov-west-1", "https://sts.us-gov-west-1.amazonaws.com"),
            ("AWS_ENDPOINT_URL=http://all AWS_ENDPOINT_URL_STS=http://own", "http://own"),
            ("AWS_ENDPOINT_URL=http://all", "http://all"),
            ("AWS_ENDPOINT_URL_S3=http://s3", "https://sts.us-east-1.amazonaws.com"),
            (
                "AWS_ENDPOINT_URL=https://s3.dualstack.us-east-1.amazonaws.com",
                "https://sts.us-east-1.amazonaws.com",
            ),
        ] {
            let found = describe(&format!("AWS_WEB_IDENTITY_TOKEN_FILE=file AWS_ROLE_ARN=role {variables}"));
            assert!(found.ends_with(&format!("web(file role {expected})")), "{found}");
        }
    }

    #[test]
    fn the_options_of_kms_imply_it() {
        for (variables, expected) in [
            ("AWS_SSE_KMS_KEY_ID=alias/a", "hunter2 aws:kms alias/a)"),
            ("AWS_SERVER_SIDE_ENCRYPTION=aes256", "hunter2 AES256)"),
            ("AWS_SSE_BUCKET_KEY_ENABLED=True", "hunter2 aws:kms true)"),
            (
                "AWS_SERVER_SIDE_ENCRYPTION=AES256 AWS_SSE_KMS_KEY_ID=a",
                "need AWS_SERVER_SIDE_ENCRYPTION=aws:kms",
            ),
            ("AWS_SERVER_SIDE_ENCRYPTION=kms", "must be aws:kms, aws:kms:dsse or AES256"),
        ] {
            let found = describe(&format!("{KEYS} {variables}"));
            assert!(found.ends_with(expected), "{found}");
        }
    }

    #[test]
    fn errors_name_the_variable_and_no_value() {
        for (variables, expected) in [
            ("AWS_EC2_METADATA_DISABLED=True", "found no credentials"),
            ("AWS_SECRET_ACCESS_KEY=hunter2", "set both"),
            ("AWS_PROFILE=typo", "the profile typo does not exist"),
            ("AWS_ENDPOINT_URL=localhost:9000", "https://HOST"),
            ("AWS_ENDPOINT_URL=https://id:hunter2@host", "without a login"),
            ("AWS_REGION=a/b", "AWS_REGION"),
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI=http://example.com/hunter2", "must begin with https://"),
            ("AWS_MAX_ATTEMPTS=0", "at least 1"),
            (&format!("{KEYS} AWS_SESSION_TOKEN=hunter2\nmore"), "AWS_SESSION_TOKEN contains a line break"),
        ] {
            let error = describe(variables);
            assert!(error.contains(expected) && !error.contains("hunter2"), "{variables}: {error}");
        }
    }

    #[test]
    fn a_profile_is_honoured_or_refused() -> anyhow::Result<()> {
        let file = tempfile::NamedTempFile::new()?;
        let general =
            "[default]\naws_access_key_id = id\naws_secret_access_key = s\nendpoint_url = http://general\n";
        let services = "services = own\n[services own]\nsts =\n  endpoint_url = http://sts\n";
        for (more, variables, expected) in [
            (&*format!("{services}s3 =\n  endpoint_url = http://own\n"), "", "http://own "),
            (
                &format!("{services}s3 =\n  endpoint_url = http://own\n"),
                "AWS_ENDPOINT_URL=http://set",
                "http://set ",
            ),
            (services, "", "http://general "),
            ("services = typo", "", "`[services typo]`, which is missing"),
            ("s3 =\n  region = nested\nregion = own", "", "http://general own keys"),
            ("role_arn = arn", "", "has `role_arn`"),
            ("credential_process = cat", "", "has `credential_process`"),
            ("sso_session = company", "", "has `sso_session`"),
            ("role_arn = arn", KEYS, "keys(id hunter2)"),
        ] {
            std::fs::write(&file, format!("{general}{more}"))?;
            let found = describe(&format!("AWS_CONFIG_FILE={} {variables}", file.path().display()));
            assert!(found.contains(expected), "{more}: {found}");
        }
        Ok(())
    }

    #[test]
    fn credentials_come_from_variables_then_profiles_then_roles() -> anyhow::Result<()> {
        let home = tempfile::tempdir()?;
        let aws = home.path().join(".aws");
        std::fs::create_dir(&aws)?;
        std::fs::write(
            aws.join("config"),
            "[default]\nregion = a\n[profile other]\n# region = c\nregion=b\n",
        )?;
        std::fs::write(
            aws.join("credentials"),
            "[other]\naws_access_key_id = o\naws_secret_access_key = s=\n",
        )?;
        for (variables, expected) in [
            (&*format!("{KEYS} AWS_PROFILE=other"), " b keys(id hunter2)"),
            ("AWS_PROFILE=other AWS_SESSION_TOKEN=stale", " b keys(o s=)"),
            (
                "AWS_WEB_IDENTITY_TOKEN_FILE=file AWS_ROLE_ARN=role",
                " a web(file role https://sts.a.amazonaws.com)",
            ),
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/task", " a metadata(/task)"),
            ("", " a metadata()"),
        ] {
            assert_eq!(describe(&format!("HOME={} {variables}", home.path().display())), expected);
        }
        Ok(())
    }
}
