//! Decides which listeners of the Admin API and the console require a token, and finds the ones that are exposed
//! without protection.

use crate::choice::{AdminAuth, PluginUpload};
use crate::error::SettingOrigin;
use crate::listen::Listen;
use crate::table::{Settings, table};

/// Which requests to a listener need an Admin token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenRule {
    Always,
    /// Only the requests that troop has sent itself, for a route, a plugin or a script.
    IfRelayed,
    Never,
}

impl Settings {
    /// Returns which clients of this listener need an Admin token. With `admin_auth = auto`, the clients of loopback and unix
    /// sockets need none, because they already have access to the machine. A TLS listener that requires client
    /// certificates needs none either.
    pub fn token_rule(&self, listen: &Listen) -> TokenRule {
        match self.admin_auth {
            AdminAuth::On => TokenRule::Always,
            AdminAuth::Off => TokenRule::Never,
            AdminAuth::Auto if listen.ssl && self.admin_ssl_client_ca.is_some() => TokenRule::Never,
            AdminAuth::Auto if listen.address.is_local() || self.insecure_admin => TokenRule::IfRelayed,
            AdminAuth::Auto => TokenRule::Always,
        }
    }

    /// Returns whether every client of this listener needs an Admin token.
    pub fn needs_admin_token(&self, listen: &Listen) -> bool {
        self.token_rule(listen) == TokenRule::Always
    }

    /// Returns whether the web console is served on this listener. A listener that other machines can reach needs TLS
    /// and authentication, because passwords could be intercepted, unless the settings declare the network trusted.
    pub fn opens_console(&self, listen: &Listen) -> bool {
        let has_credential = self.admin_auth != AdminAuth::Off || self.admin_ssl_client_ca.is_some();
        let is_guarded = listen.address.is_local() || (listen.ssl && has_credential);
        is_guarded || self.insecure_admin || self.insecure_kong_admin
    }

    /// Returns the warning to log about a console listener, if any. `is_trusted` says whether the user explicitly set
    /// `insecure_admin`.
    pub(crate) fn console_warning(&self, listen: &Listen, is_trusted: bool) -> Option<String> {
        let address = &listen.address;
        if !self.opens_console(listen) {
            let missing = if listen.ssl {
                "a credential; set admin_auth = auto"
            } else {
                "TLS; add the flag ssl to admin_gui_listen"
            };
            return Some(format!(
                "the console is not opened at {address}: beyond this machine it needs {missing}"
            ));
        }
        if address.is_local() {
            return None;
        }
        if self.needs_admin_token(listen) {
            return (!listen.ssl).then(|| {
                format!(
                    "Admin tokens are sent in clear text to {address}; add the flag ssl to admin_gui_listen"
                )
            });
        }
        let has_certificate = listen.ssl && self.admin_ssl_client_ca.is_some();
        (!has_certificate && !is_trusted).then(|| {
            format!(
                "THE CONSOLE IS OPEN: everyone who reaches {address} (admin_gui_listen) can change the whole \
                 configuration; publish the port only on 127.0.0.1, or set admin_auth = on and use Admin tokens"
            )
        })
    }

    /// Whether clients of the Admin API may upload the code of plugins.
    pub fn accepts_plugin_code(&self) -> bool {
        match self.lua_plugin_upload {
            PluginUpload::Auto => self.admin_listen.iter().all(|listen| listen.address.is_local()),
            PluginUpload::On => true,
            PluginUpload::Off => false,
        }
    }

    /// Returns an Admin API listener that other machines can reach without authentication or without TLS. `is_kongs`
    /// says whether the addresses come from a container setup that was written for Kong.
    pub(crate) fn open_admin_listener(&self, is_kongs: bool) -> Option<&Listen> {
        let has_credential = self.admin_ssl_client_ca.is_some()
            || match self.admin_auth {
                AdminAuth::On => true,
                AdminAuth::Off => false,
                AdminAuth::Auto => !(is_kongs && self.insecure_kong_admin),
            };
        let is_guarded = |listen: &Listen| listen.address.is_local() || (listen.ssl && has_credential);
        self.admin_listen.iter().find(|listen| !is_guarded(listen))
    }
}

/// Returns whether `admin_listen` was set through a `KONG_*` environment variable.
pub(crate) fn is_admin_listen_kongs(origins: &[SettingOrigin]) -> bool {
    let index = table().iter().position(|setting| setting.name == "admin_listen");
    let origin = index.map(|index| &origins[index]);
    matches!(origin, Some(SettingOrigin::Environment { variable }) if variable.starts_with("KONG_"))
}

#[cfg(test)]
mod tests {
    use crate::{ConfFile, Sources, load};

    #[track_caller]
    fn check(text: &str, expected: Result<&[bool], &str>) {
        let file = Some(ConfFile {
            path: "troop.conf",
            text,
        });
        let loaded = load(&Sources {
            file,
            ..Sources::default()
        });
        match (loaded, expected) {
            (Ok(loaded), Ok(expected)) => {
                let settings = &loaded.settings;
                let listens = settings.admin_listen.iter();
                let needed: Vec<bool> = listens.map(|listen| settings.needs_admin_token(listen)).collect();
                assert_eq!(needed, expected, "{text}");
            }
            (Err(rejected), Err(part)) => assert!(rejected.to_string().contains(part), "{rejected}"),
            (loaded, expected) => panic!("{text:?}: {loaded:?}, expected {expected:?}"),
        }
    }

    #[test]
    fn the_admin_api_leaves_loopback_only_with_tls_and_a_credential_or_by_explicit_choice() {
        check("admin_listen = [::1]:8001", Ok(&[false]));
        check("admin_listen = unix:/a\nadmin_auth = on", Ok(&[true]));
        check("admin_listen = 0.0.0.0:8001", Err("insecure_admin = on"));
        check(
            "admin_listen = 0.0.0.0:8001\nadmin_auth = on",
            Err("insecure_admin = on"),
        );
        check("admin_listen = 0.0.0.0:8001\ninsecure_admin = on", Ok(&[false]));
        let both = "admin_auth = on\ninsecure_admin = on";
        check(&format!("admin_listen = 0.0.0.0:8001\n{both}"), Ok(&[true]));
        check(
            "admin_listen = 127.0.0.1:8001, 0.0.0.0:8444 ssl",
            Ok(&[false, true]),
        );
        check(
            "admin_listen = 0.0.0.0:8444 ssl\nadmin_auth = off",
            Err("insecure_admin = on"),
        );
        let certificates = "admin_ssl_client_ca = ca.crt\nadmin_listen = ";
        check(&format!("{certificates}0.0.0.0:8444 ssl"), Ok(&[false]));
        check(
            &format!("{certificates}0.0.0.0:8444 ssl, 0.0.0.0:8001"),
            Err("0.0.0.0:8001 is reachable"),
        );
        check(&format!("{certificates}127.0.0.1:8001"), Err("add the flag ssl"));
    }

    #[test]
    fn the_console_is_not_open_to_others_where_the_admin_api_is_guarded() {
        // Kong's Helm chart sets these listen addresses.
        let environment = [
            ("KONG_ADMIN_LISTEN", "127.0.0.1:8444 ssl"),
            ("KONG_ADMIN_GUI_LISTEN", "0.0.0.0:8002"),
            ("TROOP_INSECURE_KONG_ADMIN", "on"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let loaded = load(&Sources {
            environment: &environment,
            ..Sources::default()
        })
        .unwrap();
        let settings = &loaded.settings;
        assert!(settings.needs_admin_token(&settings.admin_gui_listen[0]));

        let file = Some(ConfFile {
            path: "troop.conf",
            text: "admin_gui_listen = 0.0.0.0:8445 ssl\nadmin_auth = off",
        });
        let loaded = load(&Sources {
            file,
            ..Sources::default()
        })
        .unwrap();
        let settings = &loaded.settings;
        assert!(!settings.opens_console(&settings.admin_gui_listen[0]));
    }

    #[test]
    fn a_console_that_others_reach_without_tls_or_a_credential_is_in_the_log() {
        let (open, clear) = ("THE CONSOLE IS OPEN", "Admin tokens are sent in clear text");
        for (listen, variable, auth, expected) in [
            ("0.0.0.0:8002", "TROOP_INSECURE_KONG_ADMIN", "auto", Some(clear)),
            ("0.0.0.0:8002", "TROOP_INSECURE_KONG_ADMIN", "off", Some(open)),
            ("0.0.0.0:8445 ssl", "TROOP_INSECURE_KONG_ADMIN", "on", None),
            ("127.0.0.1:8002", "TROOP_INSECURE_KONG_ADMIN", "off", None),
            ("0.0.0.0:8002", "TROOP_INSECURE_ADMIN", "off", None),
            ("0.0.0.0:8002", "TROOP_INSECURE_ADMIN", "on", Some(clear)),
        ] {
            let environment = [
                ("KONG_ADMIN_GUI_LISTEN", listen),
                (variable, "on"),
                ("TROOP_ADMIN_AUTH", auth),
            ]
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
            let loaded = load(&Sources {
                environment: &environment,
                ..Sources::default()
            })
            .unwrap();
            let warnings = &loaded.warnings;
            assert_eq!(
                warnings.len(),
                expected.iter().count(),
                "{listen} {auth}: {warnings:?}"
            );
            assert!(
                warnings
                    .iter()
                    .zip(expected)
                    .all(|(text, part)| text.contains(part)),
                "{warnings:?}"
            );
        }
    }

    #[test]
    fn an_identity_provider_needs_an_audience() {
        let issuer = "admin_openid_issuer = https://id.test";
        check(issuer, Err("set admin_openid_audience"));
        check(&format!("{issuer}\nadmin_openid_audience = troop"), Ok(&[false]));
    }

    #[test]
    fn containers_made_for_kong_need_no_token_unless_they_ask_for_it() {
        for (auth, needed, warning) in [
            ("auto", false, "THE ADMIN API IS OPEN"),
            ("on", true, "Admin tokens are sent in clear text"),
        ] {
            let environment = [
                ("KONG_ADMIN_LISTEN", "0.0.0.0:8001, 0.0.0.0:8444 ssl"),
                ("TROOP_INSECURE_KONG_ADMIN", "on"),
                ("TROOP_ADMIN_AUTH", auth),
            ]
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
            let loaded = load(&Sources {
                environment: &environment,
                ..Sources::default()
            })
            .unwrap();
            let settings = &loaded.settings;
            let all = settings
                .admin_listen
                .iter()
                .map(|listen| settings.needs_admin_token(listen));
            assert!(all.into_iter().all(|needs| needs == needed), "{auth}");
            assert!(
                loaded.warnings.iter().any(|text| text.contains(warning)),
                "{:?}",
                loaded.warnings
            );
        }
    }
}
