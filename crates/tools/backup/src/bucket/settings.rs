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
        let endpoint = setting(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"], "endpoint_url");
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
    let in_profile = keys(&|name| profile.get(&name.to_ascii_lowercase()));
    if let Some(keys) = in_profile.with_context(|| format!("in the profile {}", profile.name))? {
        return Ok(keys);
    }
    // The role of the machine would be another identity than the one that was asked for.
    ensure!(
        variable("AWS_PROFILE").is_none(),
        "the profile {} does not exist or has no keys: correct AWS_PROFILE, or run `eval \"$(aws configure \
         export-credentials --format env)\"`",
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
    values: Vec<(String, String)>,
}

impl Profile {
    fn read(variable: Variables<'_>) -> anyhow::Result<Self> {
        let name = variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
        let mut values = Vec::new();
        for (path_variable, file) in
            [("AWS_SHARED_CREDENTIALS_FILE", "credentials"), ("AWS_CONFIG_FILE", "config")]
        {
            let given = variable(path_variable).map(PathBuf::from);
            let usual = variable("HOME").map(|home| Path::new(&home).join(".aws").join(file));
            let Some(path) = given.as_ref().or(usual.as_ref()) else { continue };
            match text_file::read(path) {
                Ok(text) => values.extend(section(&text, &name)),
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
                // After `sudo -u`, or in a sandboxed service, the home directory may be closed.
                Err(error) if error.kind() == ErrorKind::PermissionDenied && given.is_none() => {}
                Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
            }
        }
        Ok(Self { name, values })
    }

    fn get(&self, key: &str) -> Option<String> {
        self.values
            .iter()
            .find(|(name, value)| name == key && !value.is_empty())
            .map(|(_, value)| value.clone())
    }
}

/// The keys and values under `[name]` or `[profile name]`.
fn section(text: &str, name: &str) -> Vec<(String, String)> {
    let (mut values, mut is_inside) = (Vec::new(), false);
    for line in text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])) {
        if let Some((header, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = header.strip_prefix("profile ").unwrap_or(header).trim() == name;
        } else if is_inside && let Some((key, value)) = line.split_once('=') {
            values.push((key.trim().to_ascii_lowercase(), value.trim().to_owned()));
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
