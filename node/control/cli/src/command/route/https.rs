//! `troop route add --https`: makes the route redirect to the TLS listener, and adds its hosts to the `acme` plugin in
//! the same batch. No CA is contacted before the user has accepted its terms. The command waits for the certificates.

use std::collections::HashSet;
use std::io::Write;
use std::net::Ipv4Addr;
use std::time::Duration;

use serde_json::{Value, json};
use troop_web::local_names::is_local;

use crate::args::{AddArgs, HttpsArgs, Target};
use crate::batch::Batch;
use crate::command::acme_domains::{Acme, covers};
use crate::command::change::Changer;
use crate::command::fields::Fields;
use crate::command::schemas;
use crate::connect::AdminAddress;
use crate::edit::{Edit, FieldSchema};
use crate::error::CommandError;
use crate::listeners::listeners;
use crate::records::member;

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// A placeholder email address. The `acme` plugin requires an address, but the cluster's local CA does not use it.
const NO_EMAIL: &str = "nobody@troop.internal";
const CA_FILE: &str = "troop-ca.crt";
/// The timeout for a certificate request. It is slightly longer than the three minutes that the node waits for an ACME
/// order.
const ORDER_TIMEOUT: Duration = Duration::from_secs(190);

/// For up to this number of hosts, looking up the four SNIs that may cover each takes less than reading a page of SNIs.
const SINGLE_HOSTS_MAX: usize = 10;

pub(super) struct Https {
    port: u64,
    /// The hosts that have no uploaded certificate, and therefore need one from the `acme` plugin.
    names: Vec<String>,
    has_local_ca: bool,
}

/// Adds the HTTPS redirect to `route`, and the update of the `acme` plugin to `batch`. Returns `None` if `--https` is
/// not set.
pub(super) fn prepare(
    args: &AddArgs,
    node: &Value,
    route: &mut Value,
    batch: &mut Batch,
    changer: &mut Changer<'_>,
) -> Result<Option<Https>, CommandError> {
    let (flags, target) = (&args.tls, &args.target);
    if !flags.https {
        return Ok(None);
    }
    let [plain, tls] = [false, true].map(|is_tls| published_ports(&node["configuration"], is_tls));
    let node_port = tls.iter().copied().min_by_key(|port| *port != 443);
    let port = flags.https_port.map(u64::from).or(node_port).ok_or_else(|| {
        refused("the node has no TLS listener: add one to proxy_listen, such as `0.0.0.0:443 ssl http2`")
    })?;
    route["protocols"] = json!(["https"]);
    // Unlike 301, status 308 makes clients keep the method and the body.
    route["https_redirect_status_code"] = json!(308);
    if port != 443 {
        route["https_redirect_port"] = json!(port);
    }
    let names = without_certificate(target, &args.hosts)?;
    if names.is_empty() && !flags.dns.is_empty() {
        return Err(refused(
            "--dns has no effect, because all hosts have an uploaded certificate",
        ));
    }
    let mut has_local_ca = false;
    if !names.is_empty() {
        let acme = Acme::read(target)?;
        let is_reachable = flags.https_port.is_some() || port == 443 || plain.contains(&80);
        let mut config = changes(flags, acme.plugin(), &names, is_reachable)?;
        if !flags.dns.is_empty() {
            config["dns_01"] = dns_fields(&flags.dns, acme.plugin(), batch, changer)?;
        }
        has_local_ca = config["local_domains"].is_array();
        acme.write(&config, batch);
    }
    Ok(Some(Https {
        port,
        names,
        has_local_ca,
    }))
}

/// Returns the field `dns_01` of the plugin after the edits.
fn dns_fields(
    edits: &[Edit],
    plugin: &Value,
    batch: &mut Batch,
    changer: &mut Changer<'_>,
) -> Result<Value, CommandError> {
    let (registry, target) = (changer.registry(Some("acme"))?, changer.target);
    let schema = schemas::of_plugin(target, "acme")?
        .ok_or_else(|| refused("the node does not have the plugin acme"))?;
    let fields = Fields {
        entity: "plugins",
        schema: FieldSchema::parse(&schema),
        registry: &registry,
        target,
    };
    let edits = Vec::from_iter(
        edits
            .iter()
            .map(|edit| edit.clone().below("dns_01").below("config")),
    );
    let stored = if plugin.is_null() {
        &json!({"name": "acme"})
    } else {
        plugin
    };
    Ok(fields.edited(stored, &edits, batch)?["config"]["dns_01"].take())
}

impl Https {
    /// Waits for the certificates, and returns the arguments of a `curl` command that reaches the route, if such a
    /// command can be built.
    pub(super) fn finish(
        &self,
        args: &AddArgs,
        document: &mut Value,
        errors: &mut dyn Write,
    ) -> Result<Option<Vec<String>>, CommandError> {
        wait(
            &args.target,
            &self.names,
            &format!("the route {} was created", args.name),
            errors,
        )?;
        let local_ca = self.has_local_ca.then_some("/acme/local-ca");
        document["https"] = json!({"port": self.port, "managed_hosts": self.names, "local_ca": local_ca});
        let mut words = vec!["curl".to_owned(), "-i".to_owned()];
        let host = args.hosts.first().map(|host| host.to_ascii_lowercase());
        if self.has_local_ca && host.as_deref().is_some_and(is_local) {
            words.extend(["--cacert".to_owned(), CA_FILE.to_owned()]);
        }
        let path = match texts(&document["route"]["paths"]).as_slice() {
            [] => Some("/"),
            paths => paths.iter().copied().find(|path| path.starts_with('/')),
        };
        let port = if self.port == 443 {
            String::new()
        } else {
            format!(":{}", self.port)
        };
        Ok(host.zip(path).map(|(host, path)| {
            words.push(format!("https://{}{port}{path}", host.replace('*', "example")));
            words
        }))
    }
}

/// Waits until the certificates for `names` are issued. `done` describes the change that was already committed, and is
/// included in the error message.
pub(super) fn wait(
    target: &Target,
    names: &[String],
    done: &str,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let mut target = target.clone();
    target.timeout = target.timeout.max(ORDER_TIMEOUT);
    let is_wildcard = |name: &str| name.contains('*');
    let plugin = match names.iter().any(|name| is_wildcard(name)) {
        true => Acme::read(&target)?.plugin().clone(),
        false => Value::Null,
    };
    let config = &plugin["config"];
    for name in names {
        let is_local = texts(&config["local_domains"]).contains(&name.as_str());
        if is_wildcard(name) && (is_local || !name.starts_with("*.")) {
            continue;
        }
        if is_wildcard(name) && !config["dns_01"].is_object() {
            writeln!(
                errors,
                "troop: each host of {name} gets a certificate of its own when a client asks for it. One wildcard \
                 certificate needs --dns, or dns_01 in the plugin acme"
            )?;
            continue;
        }
        writeln!(errors, "troop: waiting for the certificate of {name}")?;
        match target.post("/acme", &json!({"host": name})) {
            Ok(_) => {}
            Err(CommandError::Refused { status: 403, .. }) => writeln!(
                errors,
                "troop: warning: the cluster orders it, but only the role admin can see whether it is issued"
            )?,
            Err(error) => {
                return Err(refused(&format!(
                    "{done}, but {name} has no certificate yet: {error}. The cluster tries again, at growing intervals; \
                     see `troop status`"
                )));
            }
        }
    }
    Ok(())
}

/// Returns instructions for trusting the cluster's local CA, which are printed before the example request. The text is
/// empty if the local CA is not used.
pub(super) fn how_to_trust(document: &Value, target: &Target) -> String {
    let Some(path) = document["https"]["local_ca"].as_str() else {
        return String::new();
    };
    let admin = match target.admin() {
        AdminAddress::Unix(socket) => format!("--unix-socket {} localhost", socket.display()),
        address => address.to_string(),
    };
    format!(
        "The cluster's own CA signs for local names. Save its certificate, and import it into your browser or \
         system:\n\n    curl -fo {CA_FILE} {admin}{path}\n\n"
    )
}

fn published_ports(configuration: &Value, is_tls: bool) -> Vec<u64> {
    let published = |port: u64| {
        let mut maps = texts(&configuration["port_maps"]).into_iter().rev();
        let end = format!(":{port}");
        maps.find_map(|map| map.strip_suffix(end.as_str())?.parse::<u64>().ok())
            .unwrap_or(port)
    };
    let all = listeners(configuration, "proxy_listeners").into_iter();
    all.filter(|listener| listener.is_tls == is_tls)
        .filter_map(|listener| listener.port)
        .map(published)
        .collect()
}

pub(super) fn without_certificate(target: &Target, hosts: &[String]) -> Result<Vec<String>, CommandError> {
    let page = match hosts.len() > SINGLE_HOSTS_MAX {
        true => Some(target.get("/snis?size=1000")?),
        false => None,
    };
    let is_complete = page.as_ref().is_some_and(|page| page["offset"].is_null());
    let page = page.unwrap_or_default();
    let mut names = Vec::new();
    let first_snis: HashSet<&str> = page["data"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|sni| sni["name"].as_str())
        .collect();
    // A cluster can have hundreds of pages of SNIs, so the names beyond the first page are looked up one by one.
    let has_sni = |name: &str| match first_snis.contains(name) || is_complete {
        true => Ok(first_snis.contains(name)),
        false => match target.get(&member("/snis", name)) {
            Err(CommandError::Refused {
                status: 400 | 404, ..
            }) => Ok(false),
            found => found.map(|_| true),
        },
    };
    for host in hosts {
        let name = host.to_ascii_lowercase();
        if name.contains(':') || name.parse::<Ipv4Addr>().is_ok() {
            return Err(refused(&format!(
                "certificates need host names without a port, such as shop.localhost, not {host}"
            )));
        }
        let covering = [
            Some(name.clone()),
            name.split_once('.').map(|(_, rest)| format!("*.{rest}")),
            name.rsplit_once('.').map(|(rest, _)| format!("{rest}.*")),
        ];
        let found: Result<Vec<bool>, _> = covering.iter().flatten().map(|name| has_sni(name)).collect();
        if found?.contains(&true) {
            continue;
        }
        if has_sni("*")? {
            return Err(refused(&format!(
                "the certificate of the SNI * would hide a new one for {host}: remove that SNI, or add one for the host"
            )));
        }
        names.push(name);
    }
    Ok(names)
}

/// Returns the `config` fields to write to the `acme` plugin so that it covers `names`. `plugin` is the current
/// instance, or JSON `null` if there is none.
pub(super) fn changes(
    flags: &HttpsArgs,
    plugin: &Value,
    names: &[String],
    is_reachable: bool,
) -> Result<Value, CommandError> {
    if plugin["enabled"] == false {
        return Err(refused(
            "the plugin acme is disabled, so no certificate would be issued",
        ));
    }
    let (old, mut new) = (&plugin["config"], json!({}));
    if plugin.is_null() {
        new = json!({"account_email": NO_EMAIL, "cert_type": "ecc"});
    }
    let domains = texts(&old["domains"]);
    let current = old["api_uri"].as_str().unwrap_or(LETS_ENCRYPT);
    // If a private ACME CA already covers a local name, it keeps that name. Clients trust that CA, and would not trust
    // the cluster's local CA.
    let has_ca = |name: &str| {
        !current.contains(".api.letsencrypt.org")
            && (old["allow_any_domain"] == true
                || domains
                    .iter()
                    .any(|domain| covers(&domain.to_ascii_lowercase(), name)))
    };
    let (local, public): (Vec<&str>, Vec<&str>) = names
        .iter()
        .map(String::as_str)
        .partition(|name| is_local(name) && flags.acme_url.is_none() && !has_ca(name));
    for (field, added) in [("local_domains", &local), ("domains", &public)] {
        if !added.is_empty() {
            let mut all = texts(&old[field]);
            let mut listed: HashSet<&str> = all.iter().copied().collect();
            all.extend(added.iter().copied().filter(|name| listed.insert(name)));
            new[field] = json!(all);
        }
    }
    let Some(name) = public.first() else {
        return Ok(new);
    };
    let ca = flags.acme_url.as_deref().unwrap_or(current);
    if ca != current && (!domains.is_empty() || old["allow_any_domain"] == true) {
        return Err(refused(&format!(
            "the cluster uses the CA {current}; to move all its domains, change api_uri of the plugin acme"
        )));
    }
    if flags.accept_tos {
        new["api_uri"] = json!(ca);
        new["tos_accepted"] = json!(true);
        new["account_email"] = json!(flags.email);
    } else if ca != current || old["tos_accepted"] != true {
        let terms = if ca == LETS_ENCRYPT {
            "https://letsencrypt.org/repository/"
        } else {
            ca
        };
        let hint = if flags.https {
            "add --accept-tos --email ADDRESS"
        } else {
            "run `troop plugin enable acme --global tos_accepted=true account_email=ADDRESS`"
        };
        return Err(refused(&format!(
            "a certificate for {name} needs your consent to the terms of the CA ({terms}): {hint}. \
             A local name such as shop.localhost needs neither"
        )));
    }
    if ca.contains(".api.letsencrypt.org")
        && !is_reachable
        && !old["dns_01"].is_object()
        && flags.dns.is_empty()
    {
        return Err(refused(
            "Let's Encrypt connects to port 80 or 443, and the node listens on neither: set proxy_listen, add \
             --https-port 443 if these ports are forwarded to it, or prove the domain by DNS with --dns",
        ));
    }
    Ok(new)
}

fn texts(list: &Value) -> Vec<&str> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect()
}

fn refused(reason: &str) -> CommandError {
    CommandError::Inapplicable(reason.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_public_name_needs_accepted_terms_and_an_open_port_and_keeps_other_names() {
        let flags = HttpsArgs {
            https: true,
            ..HttpsArgs::default()
        };
        let names = ["b.example".to_owned(), "b.localhost".to_owned()];
        let error = changes(&flags, &Value::Null, &names, true).unwrap_err();
        assert!(error.to_string().contains("--accept-tos"), "{error}");
        let plugin = json!({"config": {"tos_accepted": true, "domains": ["a.example"]}});
        assert!(changes(&flags, &plugin, &names, false).is_err());
        let expected = json!({"domains": ["a.example", "b.example"], "local_domains": ["b.localhost"]});
        assert_eq!(changes(&flags, &plugin, &names, true).unwrap(), expected);
    }

    #[test]
    fn a_local_name_stays_with_the_private_ca_that_covers_it() {
        for (ca, domain, takes_any, field) in [
            ("https://ca.internal", "*.internal", false, "domains"),
            ("https://ca.internal", "b.internal", true, "domains"),
            ("https://ca.internal", "b.internal", false, "local_domains"),
            (LETS_ENCRYPT, "b.example", true, "local_domains"),
        ] {
            let plugin = json!({"config": {
                "api_uri": ca, "tos_accepted": true, "domains": [domain], "allow_any_domain": takes_any,
            }});
            let new = changes(&HttpsArgs::default(), &plugin, &["a.internal".to_owned()], true).unwrap();
            assert!(texts(&new[field]).contains(&"a.internal"), "{plugin}: {new}");
        }
    }

    #[test]
    fn the_redirect_leads_to_the_published_port() {
        let proxies = json!([{"port": 8000}, {"port": 8443, "ssl": true}]);
        let configuration = json!({"proxy_listeners": proxies, "port_maps": ["443:8443"]});
        assert_eq!(published_ports(&configuration, true), [443]);
        assert_eq!(published_ports(&configuration, false), [8000]);
    }
}
