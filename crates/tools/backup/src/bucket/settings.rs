//! Where the store is and who we are, from the variables and files that the AWS CLI reads.
//!
//! No type here implements `Debug`, and no error quotes a value, because they may be secret.

use std::io::ErrorKind;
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
}

/// Each kind has its options for the client.
pub(super) enum Credentials {
    Keys(Vec<(Key, String)>),
    /// A role that STS grants for a token, as in Kubernetes.
    WebIdentity(Vec<(Key, String)>),
    /// The role of the container or the machine, from a link-local service.
    Metadata(Vec<(Key, String)>),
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
        let endpoint = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"].into_iter().find_map(variable);
        let endpoint = endpoint.map_or_else(|| profile.endpoint(), |url| Ok(Some(url)))?;
        let endpoint =
            endpoint.filter(|_| !ignores_endpoint.is_some_and(|value| value.eq_ignore_ascii_case("true")));
        Ok(Self {
            endpoint: endpoint.as_deref().map(parse_endpoint).transpose()?,
            region: region.unwrap_or_else(|| DEFAULT_REGION.to_owned()),
            attempts: attempts.context("AWS_MAX_ATTEMPTS must be a number, at least 1")?,
            ca_bundle: setting(&["AWS_CA_BUNDLE"], "ca_bundle").map(PathBuf::from),
            credentials: credentials(&variable, &profile)?,
        })
    }
}

fn parse_endpoint(text: &str) -> anyhow::Result<String> {
    let is_plain = |url: &Url| {
        ["http", "https"].contains(&url.scheme())
            && (url.username(), url.password(), url.query(), url.fragment()) == ("", None, None, None)
    };
    let url = Url::parse(text).ok().filter(|url| is_plain(url) && url.as_str().parse::<hyper::Uri>().is_ok());
    let url = url.context(
        "the endpoint is invalid: set AWS_ENDPOINT_URL or AWS_ENDPOINT_URL_S3 to https://HOST[:PORT] or \
         http://HOST[:PORT], without a login",
    )?;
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
    if variable("AWS_EC2_METADATA_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        bail!(NO_CREDENTIALS);
    }
    let service = variable("AWS_EC2_METADATA_SERVICE_ENDPOINT").map(|url| parse_endpoint(&url).ok());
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

    fn endpoint(&self) -> anyhow::Result<Option<String>> {
        let Some(name) = self.get("services") else { return Ok(self.get("endpoint_url")) };
        let services: Vec<_> = self.files.iter().flat_map(|text| section(text, "services", &name)).collect();
        ensure!(
            !services.is_empty(),
            "the profile {} names `[services {name}]`, which is missing or empty",
            self.name
        );
        let own = services.into_iter().find(|(key, _)| key == "s3.endpoint_url");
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
        };
        let values: Vec<_> = options.into_iter().map(|(_, value)| value).collect();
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
    fn errors_name_the_variable_and_no_value() {
        for (variables, expected) in [
            ("AWS_EC2_METADATA_DISABLED=True", "found no credentials"),
            ("AWS_SECRET_ACCESS_KEY=hunter2", "set both"),
            ("AWS_PROFILE=typo", "the profile typo does not exist"),
            ("AWS_ENDPOINT_URL=localhost:9000", "https://HOST"),
            ("AWS_ENDPOINT_URL=https://id:hunter2@host", "without a login"),
            ("AWS_REGION=a/b", "AWS_REGION"),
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
            ("AWS_WEB_IDENTITY_TOKEN_FILE=file AWS_ROLE_ARN=role", " a web(file role)"),
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/task", " a metadata(/task)"),
            ("", " a metadata()"),
        ] {
            assert_eq!(describe(&format!("HOME={} {variables}", home.path().display())), expected);
        }
        Ok(())
    }
}
