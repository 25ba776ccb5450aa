//! Merges all sources into one [`Settings`].
//!
//! For each setting, only the value from the source with the highest precedence is parsed, so an invalid value that is
//! overridden is not an error. An empty value or Kong's `NONE` also overrides lower sources and selects the default,
//! except for secrets and security settings. A value may be a vault reference.

mod as_in_kong;
mod as_typed;
mod references;

use std::collections::BTreeSet;

use crate::admin_access::is_admin_listen_kongs;
use crate::check;
use crate::conf_file::{self, Line};
use crate::error::{InvalidSettings, SettingError, SettingOrigin};
use crate::from_kong::KongSettings;
use crate::kong_names::is_kong_setting;
use crate::log_format;
use crate::names::{self, Variable};
use crate::sources::{Sources, trimmed};
use crate::table::{Setting, Settings, table};
use crate::unknown_names::is_harmless;
use crate::value::{Value as _, is_unset};
use crate::value_files::variables;
use crate::vaults::Vaults;
use references::{hide_value, look_up, look_up_items, refuse_reference};

/// The name of the setting whose value is prepended to the environment variable names in vault references.
const VAULT_PREFIX: &str = "vault_env_prefix";

#[derive(Debug, Clone, PartialEq)]
pub struct Loaded {
    pub settings: Settings,
    /// Each setting with its effective value and its origin, in the order of the table of settings.
    pub effective: Vec<Effective>,
    /// Problems that do not prevent the start.
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Effective {
    pub name: &'static str,
    /// The value as text. It is asterisks for a secret, and empty if the setting is unset.
    pub value: String,
    pub origin: SettingOrigin,
}

/// Merges the sources, and parses the value with the highest precedence for each setting.
///
/// # Errors
/// Returns all errors in the settings at once.
pub fn load(sources: &Sources<'_>) -> Result<Loaded, InvalidSettings> {
    let mut layers = Layers::new();
    layers.add_file(sources);
    layers.add_kong_variables(sources);
    layers.add_variables(sources);
    layers.add_flags(sources.flags);
    layers.check_paths();
    layers.split_log_formats();
    layers.translate_kong_settings(sources);
    layers.tracing_as_in_kong();
    layers.into_loaded(sources)
}

/// The raw values collected so far, indexed like the table of settings. Sources are added in order of precedence, so a
/// later value replaces an earlier one.
struct Layers {
    written: Vec<Option<(String, SettingOrigin)>>,
    /// The indexes of the settings whose value has overridden a value from an earlier source.
    replaced: BTreeSet<usize>,
    /// For each setting, the precedence of the Kong name through which it was set (see [`names::specificity`]).
    specificities: Vec<usize>,
    /// The Kong settings that troop's table of settings does not have.
    kong: KongSettings,
    /// The resolved value of `vault_env_prefix`, which applies to the vault references in all other settings.
    vault_prefix: Option<String>,
    errors: Vec<SettingError>,
    warnings: Vec<String>,
}

impl Layers {
    fn new() -> Self {
        Layers {
            written: vec![None; table().len()],
            replaced: BTreeSet::new(),
            specificities: vec![0; table().len()],
            kong: KongSettings::default(),
            vault_prefix: None,
            errors: Vec::new(),
            warnings: Vec::new(),
        }
    }

    fn write(&mut self, index: usize, value: &str, origin: SettingOrigin) {
        if self.written[index]
            .as_ref()
            .is_some_and(|(before, _)| !is_unset(before))
        {
            self.replaced.insert(index);
        }
        self.written[index] = Some((trimmed(value).to_owned(), origin));
    }

    /// Like `write`, but for a setting that Kong may know under several names. The value is ignored with a warning if a
    /// more specific name has already set it.
    fn write_as(&mut self, name: &str, index: usize, value: &str, origin: SettingOrigin) {
        let specificity = names::specificity(name);
        if specificity >= self.specificities[index] {
            self.specificities[index] = if is_unset(value.trim()) { 0 } else { specificity };
            self.write(index, value, origin);
        } else {
            self.warnings.push(format!(
                "{name} ({origin}) has no effect, as in Kong: a directive of nginx sets the same"
            ));
        }
    }

    fn add_file(&mut self, sources: &Sources<'_>) {
        let Some(file) = sources.file else { return };
        let mut seen = Vec::new();
        for line in conf_file::parse(file, sources.is_kong_conf) {
            let mut line = match line {
                Line::Assignment(line) => line,
                Line::Other { first_word, origin } => {
                    self.refuse_or_skip_line(&first_word, origin, sources.is_kong_conf);
                    continue;
                }
            };
            if sources.is_kong_conf || line.origin.is_kongs() {
                line.name = names::as_kong_reads(line.name);
            }
            if line.name.is_empty() || line.name.contains(char::is_whitespace) {
                self.refuse_or_skip_line("", line.origin, sources.is_kong_conf);
                continue;
            }
            let Some(index) = names::in_file(&line.name) else {
                let is_kongs = sources.is_kong_conf || line.origin.is_kongs();
                if is_kong_setting(&line.name) || (is_kongs && is_harmless(&line.name, &line.value)) {
                    self.kong.insert(line.name, &line.value, line.origin);
                    continue;
                }
                let nearest = names::nearest_setting(&line.name);
                self.errors.push(SettingError::Unknown {
                    name: line.name,
                    origin: line.origin,
                    nearest,
                });
                continue;
            };
            if seen.contains(&index) {
                self.warnings.push(format!(
                    "{} sets {} again; the last value is used",
                    line.origin, line.name
                ));
            }
            seen.push(index);
            self.write_as(&line.name, index, &line.value, line.origin);
        }
    }

    fn add_kong_variables(&mut self, sources: &Sources<'_>) {
        for variable in variables(sources.environment, "KONG_", sources.read_file, &mut self.errors) {
            if names::is_service_link(&variable.name, &variable.value) {
                continue;
            }
            let origin = SettingOrigin::Environment {
                variable: variable.written_as,
            };
            let name = variable.name.trim_start_matches("KONG_").to_lowercase();
            if let Some(index) = names::of_kong_variable(&variable.name) {
                self.write_as(&name, index, &variable.value, origin);
                continue;
            }
            match names::nearest_setting(&name).filter(|_| !is_kong_setting(&name)) {
                Some(nearest) => self.warnings.push(format!(
                    "{} is not supported and is ignored; did you mean {nearest}?",
                    variable.name
                )),
                None => self.kong.insert(name, &variable.value, origin),
            }
        }
    }

    fn add_variables(&mut self, sources: &Sources<'_>) {
        for found in variables(sources.environment, "TROOP_", sources.read_file, &mut self.errors) {
            let variable = found.name;
            let origin = SettingOrigin::Environment {
                variable: found.written_as,
            };
            match names::of_variable(&variable, &found.value) {
                Variable::Setting(index) => self.write(index, &found.value, origin),
                Variable::NotASetting => {}
                Variable::Misspelt(meant) => {
                    self.errors.push(SettingError::Unknown {
                        name: variable,
                        origin,
                        nearest: Some(meant),
                    });
                }
                Variable::Unknown => self
                    .warnings
                    .push(format!("{variable} is not a setting and is ignored")),
            }
        }
    }

    fn add_flags(&mut self, flags: &[(&'static str, String)]) {
        for (name, value) in flags {
            let index = names::in_file(name).expect("invariant: flags are made from the table");
            self.write(
                index,
                value,
                SettingOrigin::Flag {
                    flag: format!("--{}", table()[index].flag()),
                },
            );
        }
    }

    fn check_paths(&mut self) {
        for (setting, written) in table().iter().zip(&mut self.written) {
            if let Some((value, origin)) = written
                && let Some(warning) = as_typed::check_path(setting, value)
            {
                self.warnings
                    .push(format!("{} ({origin}) {warning}", setting.name));
            }
        }
    }

    /// Splits an access log value of the form `PATH FORMAT`, as Kong accepts it, into the path setting and the format
    /// setting.
    fn split_log_formats(&mut self) {
        for (log, format, directive, default) in [
            (
                "proxy_access_log",
                "proxy_access_log_format",
                "nginx_http_log_format",
                &["basic", "kong_log_format"][..],
            ),
            (
                "proxy_stream_access_log",
                "proxy_stream_access_log_format",
                "nginx_stream_log_format",
                &["basic"],
            ),
        ] {
            let index = names::in_file(log).expect("invariant: the access logs are in the table");
            let Some((text, origin)) = self.written[index].clone() else {
                continue;
            };
            let Some((path, name)) = log_format::split(&text) else {
                continue;
            };
            if !default.contains(&name) {
                let pattern = self.kong.log_format(directive, name);
                self.write_unless_set(
                    format,
                    &pattern.unwrap_or_else(|| name.to_owned()),
                    origin.clone(),
                );
            }
            self.write(index, path, origin);
        }
    }

    fn translate_kong_settings(&mut self, sources: &Sources<'_>) {
        let written = |name: &str| {
            let (text, _) = self.written[names::in_file(name)?].as_ref()?;
            Some(text.clone()).filter(|text| !is_unset(text))
        };
        let translated = std::mem::take(&mut self.kong).translate(&written, sources);
        self.errors.extend(translated.errors);
        self.warnings.extend(translated.warnings);
        for (name, value, origin) in translated.settings {
            self.write_unless_set(name, &value, origin);
        }
    }

    fn write_unless_set(&mut self, name: &str, value: &str, origin: SettingOrigin) {
        let index = names::in_file(name).expect("invariant: Kong's settings become settings of the table");
        let is_missing =
            |(current, _): &(String, SettingOrigin)| is_unset(current) && table()[index].is_protection();
        if self.written[index].as_ref().is_none_or(is_missing) {
            self.write(index, value, origin);
        }
    }

    fn has_env_vault(&self) -> bool {
        let written = names::in_file("vaults").and_then(|index| self.written[index].as_ref());
        written.is_none_or(|(text, _)| is_unset(text) || Vaults::parse(text).is_ok_and(|vaults| vaults.env))
    }

    fn find_vault_prefix(&self, sources: &Sources<'_>) -> Option<String> {
        let (written, _) = self.written[names::in_file(VAULT_PREFIX)?].as_ref()?;
        let prefix = match look_up(written, None, sources) {
            None => written.clone(),
            // A failed lookup is ignored here, and reported later when the setting itself is parsed.
            Some(found) => found.ok()?,
        };
        Some(prefix).filter(|prefix| !is_unset(prefix))
    }

    fn into_loaded(mut self, sources: &Sources<'_>) -> Result<Loaded, InvalidSettings> {
        let sources = &Sources {
            read_vault: if self.has_env_vault() {
                sources.read_vault
            } else {
                Some(refuse_reference)
            },
            ..*sources
        };
        self.vault_prefix = self.find_vault_prefix(sources);
        let mut settings = Settings::defaults();
        let mut written_at = Vec::with_capacity(table().len());
        for (index, written) in std::mem::take(&mut self.written).into_iter().enumerate() {
            let setting = &table()[index];
            let needs_value =
                setting.is_required_if_named() || (setting.is_protection() && self.replaced.contains(&index));
            let origin = match written {
                // An empty value in a file is only a warning. Files for earlier releases unset a setting this way, and
                // the empty line is plainly visible.
                Some((value, origin @ SettingOrigin::File { .. })) if value.is_empty() && needs_value => {
                    self.warnings.push(format!(
                        "{} ({origin}) is empty, so the default applies; give it a value, or write NONE",
                        setting.name
                    ));
                    SettingOrigin::Default
                }
                Some((value, origin)) if value.is_empty() && needs_value => {
                    self.empty(setting, origin, "the value")
                }
                // Treat it as the default, so that `troop settings` prints a line that can be read back without a
                // warning.
                Some((value, _)) if value == "NONE" && needs_value => SettingOrigin::Default,
                Some((value, origin)) if is_unset(&value) => origin,
                Some((value, origin)) => self.fill(&mut settings, setting, value, origin, sources),
                None => SettingOrigin::Default,
            };
            written_at.push(origin);
        }
        self.documents_as_in_kong(&mut settings, &mut written_at);
        if !settings.vaults.unsupported.is_empty() {
            let names = settings.vaults.unsupported.join(", ");
            self.warnings.push(format!(
                "vaults: {names} is not supported; references to it have no value"
            ));
        }
        if let Some(read) = sources.read_file {
            as_typed::find_files(&mut settings, read);
        }
        check::check_rules(&settings, &written_at, &mut self.errors, &mut self.warnings);
        if !self.errors.is_empty() {
            return Err(InvalidSettings { errors: self.errors });
        }
        let is_kongs = is_admin_listen_kongs(&written_at);
        let shown = table().iter().zip(written_at);
        let effective = shown
            .map(|(setting, origin)| Effective {
                name: setting.name,
                value: (setting.show)(&settings),
                origin,
            })
            .collect();
        // `insecure_kong_admin` implies `insecure_admin` only if the Admin API itself is exposed. The console must not
        // become open while the API stays on loopback.
        let is_open = settings.open_admin_listener(is_kongs).is_some();
        let is_trusted = settings.insecure_admin;
        settings.insecure_admin |= is_open && is_kongs && settings.insecure_kong_admin;
        let console = settings.admin_gui_listen.iter();
        self.warnings
            .extend(console.filter_map(|listen| settings.console_warning(listen, is_trusted)));
        Ok(Loaded {
            settings,
            effective,
            warnings: self.warnings,
        })
    }

    fn empty(&mut self, setting: &Setting, origin: SettingOrigin, what: &str) -> SettingOrigin {
        self.errors.push(SettingError::Empty {
            setting: setting.name,
            origin: origin.clone(),
            what: what.to_owned(),
        });
        origin
    }

    fn fill(
        &mut self,
        settings: &mut Settings,
        setting: &Setting,
        written: String,
        origin: SettingOrigin,
        sources: &Sources<'_>,
    ) -> SettingOrigin {
        let vault_prefix = self.vault_prefix.as_deref();
        let vault_prefix = vault_prefix.filter(|_| setting.name != VAULT_PREFIX);
        let found = match setting.syntax.contains("list of") {
            true => look_up_items(&written, vault_prefix, sources),
            false => look_up(&written, vault_prefix, sources),
        };
        let value = match found {
            None => written.clone(),
            Some(Ok(value)) if value.is_empty() && setting.is_sensitive() => {
                return self.empty(setting, origin, &format!("the value of {written}"));
            }
            Some(Ok(value)) if value.is_empty() => return origin,
            Some(Ok(value)) => value,
            // Kong: an unresolvable vault reference prevents the start in Kong too.
            Some(Err(reason)) => {
                // Store the reference as a placeholder, so that a cross-setting rule does not also report the setting
                // as missing.
                let _ = (setting.fill)(settings, &written);
                self.errors.push(SettingError::Rule {
                    setting: setting.name,
                    value: written,
                    origin: origin.clone(),
                    reason: format!(
                        "{reason}; {}_FILE can name a file with the value",
                        setting.variable()
                    ),
                });
                return origin;
            }
        };
        let value = if setting.is_switch() && setting.kong.is_some() && origin.is_kongs() {
            self.switch_as_in_kong(setting, value, &written, &origin)
        } else if setting.name == "ssl_protocols" && origin.is_kongs() {
            self.versions_as_in_kong(value, &origin)
        } else if setting.name == "client_keepalive_timeout" && origin.is_kongs() {
            self.timeout_as_in_nginx(value, &origin)
        } else {
            value
        };
        if let Err(reason) = (setting.fill)(settings, &value) {
            // A value from a vault reference is hidden in the message, because it may be the secret of another setting.
            let reason = if value != written {
                hide_value(&reason, &value)
            } else if as_typed::bare(&value) == value {
                reason
            } else {
                format!("{reason}; {}", as_typed::PUNCTUATION)
            };
            let value = if setting.secret {
                "******".to_owned()
            } else {
                written
            };
            self.errors.push(SettingError::Value {
                setting: setting.name,
                value,
                origin: origin.clone(),
                reason,
            });
        }
        origin
    }
}

#[cfg(test)]
mod tests;
