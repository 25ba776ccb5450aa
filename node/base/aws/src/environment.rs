//! The settings that all AWS tools share: the `AWS_*` environment variables, and one profile from `~/.aws/config` and
//! `~/.aws/credentials`. A variable takes precedence over the profile, and an empty variable counts as unset. The files
//! are reread on every lookup, because other programs rotate the keys in them.

use std::{collections::HashMap, env};

/// The values in one section of an AWS configuration file, by name. A value nested under a key such as `s3 =` has a
/// name like `s3.endpoint_url`.
pub(crate) type Section = HashMap<String, String>;

type Variables = Box<dyn Fn(&str) -> Option<String> + Send + Sync>;

pub struct Environment(Variables);

impl Environment {
    pub fn of_process() -> Self {
        Environment::of(|name| env::var(name).ok())
    }

    pub fn of(variables: impl Fn(&str) -> Option<String> + Send + Sync + 'static) -> Self {
        Environment(Box::new(variables))
    }

    pub fn variable(&self, name: &str) -> Option<String> {
        (self.0)(name).filter(|value| !value.is_empty())
    }

    /// Returns the setting `name` from the environment variable `AWS_` + `NAME`, or else from the active profile.
    pub fn setting(&self, name: &str) -> Option<String> {
        let variable = self.variable(&format!("AWS_{}", name.to_ascii_uppercase()));
        variable.or_else(|| self.active_profile()?.remove(name))
    }

    pub fn is_on(&self, name: &str) -> bool {
        self.setting(name)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub fn region(&self) -> Option<String> {
        let variables = ["AWS_REGION", "AWS_DEFAULT_REGION"];
        let variable = variables.iter().find_map(|name| self.variable(name));
        variable.or_else(|| self.setting("region"))
    }

    /// Returns the custom endpoint URL for a service such as `s3`, if one is configured.
    pub fn endpoint(&self, service: &str) -> Option<String> {
        if self.is_on("ignore_configured_endpoint_urls") {
            return None;
        }
        let in_services = || {
            let name = format!("services {}", self.active_profile()?.remove("services")?);
            section(&self.config_file()?, &[&name])?.remove(&format!("{service}.endpoint_url"))
        };
        self.variable(&format!("AWS_ENDPOINT_URL_{}", service.to_ascii_uppercase()))
            .or_else(|| self.variable("AWS_ENDPOINT_URL"))
            .or_else(in_services)
            .or_else(|| self.setting("endpoint_url"))
    }

    /// Returns an error message if the settings are inconsistent, as with half a key pair or a missing profile. AWS's
    /// tools reject such settings, because falling back could select unintended credentials.
    pub fn contradiction(&self) -> Option<String> {
        let halves = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|name| self.variable(name).is_some());
        match halves {
            [true, true] => None,
            [false, false] => {
                let name = self
                    .named_profile()
                    .filter(|name| name != "default" && self.profile(name).is_none())?;
                Some(format!("the profile {name} is in no file of AWS"))
            }
            _ => Some("set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither".to_owned()),
        }
    }

    pub(crate) fn profile_name(&self) -> String {
        self.named_profile().unwrap_or_else(|| "default".to_owned())
    }

    /// Returns a profile's settings, merged from both files. The credentials file takes precedence over the config
    /// file.
    pub(crate) fn profile(&self, name: &str) -> Option<Section> {
        let long = format!("profile {name}");
        let names = if name == "default" {
            vec![name, &long]
        } else {
            vec![long.as_str()]
        };
        let config = self.config_file().and_then(|file| section(&file, &names));
        let credentials = self.file("AWS_SHARED_CREDENTIALS_FILE", "credentials");
        let credentials = credentials.and_then(|file| section(&file, &[name]));
        config.into_iter().chain(credentials).reduce(|mut all, more| {
            if more.contains_key("aws_access_key_id") {
                // A session token from the config file belongs to the access key that is being overridden.
                all.remove("aws_session_token");
            }
            all.extend(more);
            all
        })
    }

    fn named_profile(&self) -> Option<String> {
        self.variable("AWS_PROFILE")
            .or_else(|| self.variable("AWS_DEFAULT_PROFILE"))
    }

    fn active_profile(&self) -> Option<Section> {
        self.profile(&self.profile_name())
    }

    fn config_file(&self) -> Option<String> {
        self.file("AWS_CONFIG_FILE", "config")
    }

    fn file(&self, variable: &str, usual: &str) -> Option<String> {
        let file = self
            .variable(variable)
            .unwrap_or_else(|| format!("~/.aws/{usual}"));
        let file = match file.strip_prefix("~/") {
            Some(below) => format!("{}/{below}", self.variable("HOME")?),
            None => file,
        };
        let document = troop_text::read(&file);
        document
            .inspect_err(|error| match error.kind() {
                std::io::ErrorKind::InvalidData => tracing::warn!(%file, %error, "a file of AWS is not read"),
                _ => tracing::debug!(%file, %error, "a file of AWS is not read"),
            })
            .ok()
    }
}

/// Parses and merges the INI sections that have one of these `names`. A section is a line `[name]` followed by `key =
/// value` lines.
fn section(document: &str, names: &[&str]) -> Option<Section> {
    let (mut found, mut is_meant) = (None::<Section>, false);
    // The key without a value under which the following lines are nested, and its indentation.
    let mut parent: Option<(String, usize)> = None;
    for line in document.lines() {
        let indent = line.len() - line.trim_start().len();
        let line = without_comment(line).trim();
        if let Some(header) = line.strip_prefix('[') {
            let words: Vec<_> = header
                .split(']')
                .next()
                .unwrap_or_default()
                .split_whitespace()
                .collect();
            (is_meant, parent) = (names.contains(&words.join(" ").as_str()), None);
            if is_meant {
                found.get_or_insert_default();
            }
        } else if let (true, Some(values), Some((name, value))) = (is_meant, &mut found, line.split_once('='))
        {
            let (name, value) = (name.trim().to_ascii_lowercase(), value.trim().to_owned());
            parent = parent.filter(|(_, parent_indent)| indent > *parent_indent);
            match &parent {
                Some((parent, _)) => _ = values.insert(format!("{parent}.{name}"), value),
                None if value.is_empty() => parent = Some((name, indent)),
                None => _ = values.insert(name, value),
            }
        }
    }
    found
}

/// Strips a comment, which starts with `#` or `;` at the beginning of the line or after whitespace.
fn without_comment(line: &str) -> &str {
    let mut marks = line.match_indices(['#', ';']).map(|(at, _)| at);
    let start = marks.find(|at| line[..*at].chars().next_back().is_none_or(char::is_whitespace));
    &line[..start.unwrap_or(line.len())]
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = "[default]\nregion = us-west-2 # ours\n\n[profile  eu]\ns3 =\n  region = nested\n\
        region=eu-west-1\nendpoint_url = http://all\nservices = own\n[eu]\nregion = no\n\
        [services own]\ns3 =\n  endpoint_url = http://s3\n";

    /// Asserts that these variables yield the `expected` region, S3 endpoint and STS endpoint.
    #[track_caller]
    fn check(variables: &[(&'static str, &str)], expected: [&str; 3]) {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, CONFIG).expect("a file");
        let mut all = HashMap::from([("AWS_CONFIG_FILE", file.path().display().to_string())]);
        all.extend(variables.iter().map(|(name, value)| (*name, (*value).to_owned())));
        let environment = Environment::of(move |name| all.get(name).cloned());
        let found = [
            environment.region(),
            environment.endpoint("s3"),
            environment.endpoint("sts"),
        ];
        assert_eq!(found.map(Option::unwrap_or_default), expected);
    }

    #[test]
    fn variables_come_before_the_profile_and_one_service_before_all() {
        let eu = ("AWS_PROFILE", "eu");
        check(&[("AWS_REGION", "")], ["us-west-2", "", ""]);
        check(&[eu], ["eu-west-1", "http://s3", "http://all"]);
        check(
            &[eu, ("AWS_DEFAULT_REGION", "b"), ("AWS_ENDPOINT_URL", "u")],
            ["b", "u", "u"],
        );
        check(
            &[
                ("AWS_REGION", "a"),
                ("AWS_DEFAULT_REGION", "b"),
                ("AWS_ENDPOINT_URL_S3", "s"),
                ("AWS_ENDPOINT_URL", "u"),
            ],
            ["a", "s", "u"],
        );
        check(
            &[eu, ("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "True")],
            ["eu-west-1", "", ""],
        );
    }
}
