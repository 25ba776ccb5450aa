//! The kinds Ingress and IngressClass, which classes are ours, and the indexes by which an Ingress finds the others
//! that share a host. Thousands may share one, so [`Classes::oldest`] is preferred to [`Classes::indexed`].

use crate::model::{IndexKeys, Kind, Meta, Object, Resource, StatusShape, View};
use serde::Deserialize;
use std::collections::HashSet;

/// The class of Kong's resources, and of Ingresses that are older than `ingressClassName`.
pub const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
pub const NGINX_PREFIX: &str = "nginx.ingress.kubernetes.io/";
pub const HOST_ALIASES: &str = "konghq.com/host-aliases";
pub const DEFAULT_CLASS_ANNOTATION: &str = "ingressclass.kubernetes.io/is-default-class";
const NGINX_CONTROLLER: &str = "k8s.io/ingress-nginx";
const KONG_CONTROLLER: &str = "ingress-controllers.konghq.com/kong";

/// Index by the hosts of rules and their aliases.
pub const BY_HOST: &str = "host";
/// Index by [`path_key`]. Canaries are not in it.
pub const BY_PATH: &str = "path";
/// Index by [`location_key`]. Canaries are not in it.
pub const BY_LOCATION: &str = "location";
/// The aliases on which an Ingress claims its paths: each is a stored row for each path. On more, it comes last.
const CLAIMING_ALIASES_MAX: usize = 8;
/// Index by [`Ingress::tls_hosts`].
pub const BY_TLS_HOST: &str = "tls";
/// Index by the other [`served_hosts`] of an Ingress with `tls`.
pub const BY_UNLISTED_HOST: &str = "tls-unlisted";
/// Index by [`host_annotation_key`], for the annotations of ingress-nginx that affect other Ingresses with the same
/// host, and by [`canary_key`].
pub const BY_HOST_ANNOTATION: &str = "host-annotation";
/// Stands for any of these annotations, so that most Ingresses look for one key only.
pub const ANY_HOST_WIDE: &str = "*";
/// In the place of an annotation, for all namespaces.
pub const HAS_DEFAULT_BACKEND: &str = "defaultBackend";

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Ingress {
    pub spec: IngressSpec,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct IngressSpec {
    pub ingress_class_name: Option<String>,
    pub default_backend: Option<IngressBackend>,
    pub tls: Vec<IngressTls>,
    pub rules: Vec<IngressRule>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct IngressTls {
    pub hosts: Vec<String>,
    pub secret_name: String,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct IngressRule {
    /// Empty for any host.
    pub host: String,
    pub http: IngressPaths,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct IngressPaths {
    pub paths: Vec<IngressPath>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct IngressPath {
    pub path: String,
    pub path_type: PathType,
    pub backend: IngressBackend,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub enum PathType {
    Exact,
    Prefix,
    #[default]
    #[serde(other)]
    ImplementationSpecific,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct IngressBackend {
    pub service: Option<ServiceBackend>,
    pub resource: Option<ResourceBackend>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct ServiceBackend {
    pub name: String,
    pub port: ServiceBackendPort,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct ServiceBackendPort {
    pub name: String,
    pub number: u16,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct ResourceBackend {
    pub kind: String,
    pub name: String,
}

impl Resource for Ingress {
    const KIND: &'static Kind =
        &Kind::new("networking.k8s.io", &["v1"], "Ingress", "ingresses").with_status(StatusShape::Members);

    fn index(ingress: &Object<Self>, keys: &mut IndexKeys) {
        let (meta, class) = (&ingress.meta, class_name(ingress));
        let mut add = |index, key: &str| keys.claim(class, index, key);
        let nginx = |name: &str| meta.annotation(&format!("{NGINX_PREFIX}{name}"));
        let is_canary = nginx("canary").and_then(nginx_flag) == Some(true);
        for rule in &ingress.spec.rules {
            add(BY_HOST, &rule.host);
            if ingress.spec.default_backend.is_some() && !is_canary {
                let key = host_annotation_key("", &rule.host, HAS_DEFAULT_BACKEND);
                add(BY_HOST_ANNOTATION, &key);
                add(BY_LOCATION, &location_key(&rule.host, None));
            }
            let names = if is_canary {
                vec!["canary"]
            } else {
                host_wide(meta, rule)
            };
            for name in &names {
                add(
                    BY_HOST_ANNOTATION,
                    &host_annotation_key(&meta.namespace, &rule.host, name),
                );
                add(BY_HOST_ANNOTATION, &host_annotation_key("", &rule.host, name));
                add(
                    BY_HOST_ANNOTATION,
                    &host_annotation_key("", &rule.host, ANY_HOST_WIDE),
                );
            }
            for IngressPath { path, path_type, .. } in &rule.http.paths {
                if is_canary {
                    add(
                        BY_HOST_ANNOTATION,
                        &canary_key(&meta.namespace, &rule.host, *path_type, path),
                    );
                } else {
                    add(BY_PATH, &path_key(meta, &rule.host, Some((*path_type, path))));
                    let aliases = meta.annotation(HOST_ALIASES).filter(|_| !rule.host.is_empty());
                    let aliases = aliases.unwrap_or_default().split(',').map(str::trim);
                    let aliases = aliases
                        .take(CLAIMING_ALIASES_MAX)
                        .filter(|alias| !alias.is_empty());
                    for host in aliases.chain([rule.host.as_str()]) {
                        add(BY_LOCATION, &location_key(host, Some((*path_type, path))));
                    }
                }
            }
        }
        if ingress.spec.default_backend.is_some() && !is_canary {
            add(BY_PATH, &path_key(meta, "", None));
            add(BY_LOCATION, &location_key("", None));
        }
        let aliases = [meta.annotation(HOST_ALIASES), nginx("server-alias")];
        for alias in aliases.into_iter().flatten().flat_map(|list| list.split(',')) {
            add(BY_HOST, &alias.trim().to_ascii_lowercase());
        }
        let listed = ingress.tls_hosts();
        for (host, _) in &listed {
            add(BY_TLS_HOST, host);
        }
        for host in served_hosts(ingress) {
            if !ingress.spec.tls.is_empty() && listed.iter().all(|(own, _)| *own != host) {
                add(BY_UNLISTED_HOST, host);
            }
        }
    }
}

impl Ingress {
    /// Each host with TLS, and the name of its Secret, which may be empty.
    pub fn tls_hosts(&self) -> Vec<(&str, &str)> {
        let mut seen = HashSet::from([""]);
        self.tls_entries()
            .filter(|(host, _)| seen.insert(*host))
            .collect()
    }

    pub fn tls_secret(&self, host: &str) -> Option<&str> {
        let (_, secret) = self.tls_entries().find(|(name, _)| *name == host)?;
        Some(secret)
    }

    /// The first entry without hosts is for those of all rules.
    fn tls_entries(&self) -> impl Iterator<Item = (&str, &str)> {
        let named = self.spec.tls.iter().flat_map(|tls| {
            let hosts = tls.hosts.iter();
            hosts.map(|host| (host.as_str(), tls.secret_name.as_str()))
        });
        let unnamed = self.spec.tls.iter().find(|tls| tls.hosts.is_empty());
        let rules = self.spec.rules.iter();
        named.chain(rules.filter_map(move |rule| Some((rule.host.as_str(), unnamed?.secret_name.as_str()))))
    }
}

/// Equal for paths that match the same requests. `None` is the default backend.
pub fn path_key(meta: &Meta, host: &str, path: Option<(PathType, &str)>) -> String {
    let mut key = match path {
        Some((PathType::Prefix, path)) => format!("{host} Prefix {}", path.trim_end_matches('/')),
        Some((PathType::ImplementationSpecific, "" | "/")) => format!("{host} Prefix "),
        Some((path_type, path)) => format!("{host} {path_type:?} {path}"),
        None => host.to_owned(),
    };
    let narrowing = ["konghq.com/methods", "konghq.com/headers.", "konghq.com/snis"];
    for (name, value) in &meta.annotations {
        if narrowing.iter().any(|start| name.starts_with(start)) {
            key.extend([" ", name.as_str(), "=", value.as_str()]);
        }
    }
    key
}

/// Equal for paths that the router ranks alike, whatever narrows them. `None` is the default backend.
pub fn location_key(host: &str, path: Option<(PathType, &str)>) -> String {
    let host = host.to_ascii_lowercase();
    match path {
        Some((PathType::Exact, path)) => format!("{host} ={path}"),
        Some((PathType::Prefix, path)) => format!("{host} /{}", path.trim_matches('/')),
        Some((_, path)) => format!("{host} /{}", path.trim_start_matches('/')),
        None => host,
    }
}

/// `annotation` is without [`NGINX_PREFIX`]. `namespace` is empty for all.
pub fn host_annotation_key(namespace: &str, host: &str, annotation: &str) -> String {
    format!("{namespace} {host} {annotation}")
}

pub fn canary_key(namespace: &str, host: &str, path_type: PathType, path: &str) -> String {
    host_annotation_key(namespace, host, &format!("canary {path_type:?} {path}"))
}

/// A boolean as ingress-nginx reads it, or as nginx does.
pub fn nginx_flag(text: &str) -> Option<bool> {
    match text.trim() {
        "1" | "t" | "T" | "true" | "True" | "TRUE" | "on" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" | "off" => Some(false),
        _ => None,
    }
}

/// The annotations by which an Ingress affects all paths of the rule's host. A rewrite counts as `use-regex`.
fn host_wide(meta: &Meta, rule: &IngressRule) -> Vec<&'static str> {
    let text = |name: &str| {
        let text = meta.annotation(&format!("{NGINX_PREFIX}{name}"));
        text.map(str::trim).filter(|text| !text.is_empty())
    };
    let mut names = vec!["app-root", "auth-tls-secret", "server-alias", "server-snippet"];
    names.retain(|name| text(name).is_some());
    let rewrites =
        text("rewrite-target").is_some_and(|target| rule.http.paths.iter().any(|own| own.path != target));
    if rewrites || text("use-regex").and_then(nginx_flag) == Some(true) {
        names.push("use-regex");
    }
    names
}

/// Those of its rules, and its aliases.
pub fn served_hosts(ingress: &Object<Ingress>) -> impl Iterator<Item = &str> {
    let aliases = ingress.meta.annotation(&format!("{NGINX_PREFIX}server-alias"));
    let aliases = aliases
        .into_iter()
        .flat_map(|list| list.split(','))
        .map(str::trim);
    let hosts = ingress.spec.rules.iter().map(|rule| rule.host.as_str());
    // The index has aliases in lower case.
    hosts
        .chain(aliases)
        .filter(|host| !host.is_empty() && !host.contains(char::is_uppercase))
}

/// Empty for the default class. The annotation wins, as in other controllers.
pub fn class_name(ingress: &Object<Ingress>) -> &str {
    let annotated = ingress.meta.annotation(CLASS_ANNOTATION);
    let annotated = annotated.filter(|name| !name.is_empty());
    annotated
        .or(ingress.spec.ingress_class_name.as_deref())
        .unwrap_or_default()
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct IngressClass {
    pub spec: IngressClassSpec,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct IngressClassSpec {
    pub controller: String,
    pub parameters: Option<ResourceBackend>,
}

impl Resource for IngressClass {
    const KIND: &'static Kind =
        &Kind::new("networking.k8s.io", &["v1"], "IngressClass", "ingressclasses").cluster_scoped();
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Class<'a> {
    /// Empty for objects that name none.
    pub name: &'a str,
    /// Its Ingresses were written for ingress-nginx, and expect its defaults.
    pub is_nginx: bool,
    /// They were written for Kong's controller, where annotations of ingress-nginx have no effect.
    pub is_kong: bool,
}

impl<'a> Class<'a> {
    fn new(name: &'a str, controller: &str) -> Self {
        let is_nginx = name == "nginx" || controller == NGINX_CONTROLLER;
        Class {
            name,
            is_nginx,
            is_kong: !is_nginx && (name == "kong" || controller == KONG_CONTROLLER),
        }
    }
}

/// The classes that this controller serves.
pub struct Classes<'a>(Vec<Class<'a>>);

impl<'a> Classes<'a> {
    pub fn of(view: &View<'a>) -> Self {
        let options = view.options();
        let mut ours = Vec::new();
        for object in view.all::<IngressClass>() {
            let (name, controller) = (&object.meta.name, &object.spec.controller);
            if *controller != options.controller_name && !options.ingress_classes.contains(name) {
                continue;
            }
            let class = Class::new(name, controller);
            ours.push(class);
            if object.meta.annotation(DEFAULT_CLASS_ANNOTATION) == Some("true") {
                ours.push(Class { name: "", ..class });
            }
        }
        ours.extend(options.ingress_classes.iter().map(|name| Class::new(name, "")));
        ours.sort_by_key(|class| class.name);
        ours.dedup_by_key(|class| class.name);
        Classes(ours)
    }

    /// `None` if the class is another controller's.
    pub fn find(&self, name: &str) -> Option<Class<'a>> {
        self.0.iter().find(|class| class.name == name).copied()
    }

    /// Whether the annotation of one of Kong's resources names a class of ours.
    pub fn include(&self, meta: &Meta) -> bool {
        self.find(annotated_class(meta)).is_some()
    }

    pub fn names(&self) -> Vec<String> {
        self.0.iter().map(|class| class.name.to_owned()).collect()
    }
}

/// The class of one of Kong's resources; empty for the default class.
pub fn annotated_class(meta: &Meta) -> &str {
    meta.annotation(CLASS_ANNOTATION).unwrap_or_default()
}
