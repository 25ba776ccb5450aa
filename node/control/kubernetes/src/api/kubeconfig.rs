//! Reads the cluster and the user of a kubeconfig's current context. If the file has several YAML documents, the first
//! document that sets a value wins, as with the files in `KUBECONFIG`. Error messages never quote the file.

use serde::{Deserialize, de::IgnoredAny};
use std::path::{Path, PathBuf};

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Cluster {
    pub server: Option<String>,
    pub insecure_skip_tls_verify: Option<bool>,
    pub certificate_authority: Option<PathBuf>,
    pub certificate_authority_data: Option<String>,
    proxy_url: Option<IgnoredAny>,
    tls_server_name: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct User {
    pub token: Option<String>,
    #[serde(rename = "tokenFile")]
    pub token_file: Option<PathBuf>,
    pub client_certificate: Option<PathBuf>,
    pub client_certificate_data: Option<String>,
    pub client_key: Option<PathBuf>,
    pub client_key_data: Option<String>,
    exec: Option<IgnoredAny>,
    auth_provider: Option<IgnoredAny>,
    username: Option<IgnoredAny>,
    r#as: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct Context {
    cluster: Option<String>,
    user: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Document {
    current_context: Option<String>,
    contexts: Option<Vec<Named<Context>>>,
    clusters: Option<Vec<Named<Cluster>>>,
    users: Option<Vec<Named<User>>>,
}

#[derive(Deserialize)]
struct Named<T> {
    name: Option<String>,
    #[serde(rename = "context", alias = "cluster", alias = "user")]
    value: Option<T>,
}

/// Reads the cluster and the user of the current context. File paths in the result are not resolved, so they are
/// relative to the directory of the kubeconfig.
pub fn read(path: &Path) -> Result<(Cluster, User), String> {
    let text = troop_text::read(path).map_err(|error| error.to_string())?;
    let mut all: Vec<Document> = serde_saphyr::from_multiple(&text).map_err(|_| "not a valid kubeconfig")?;
    let current = all.iter_mut().find_map(|one| one.current_context.take());
    let context = named(&mut all, |one| one.contexts.take(), current).ok_or("no current context")?;
    let cluster = named(&mut all, |one| one.clusters.take(), context.cluster);
    let cluster = cluster.ok_or("the context's cluster is missing")?;
    let user = named(&mut all, |one| one.users.take(), context.user).unwrap_or_default();
    // These fields are rejected rather than ignored, because they change the destination of requests or the identity
    // that sends them.
    let unsupported = [
        ("exec", user.exec),
        ("auth-provider", user.auth_provider),
        ("username", user.username),
        ("as", user.r#as),
        ("proxy-url", cluster.proxy_url),
        ("tls-server-name", cluster.tls_server_name),
    ];
    match unsupported.iter().find(|(_, value)| value.is_some()) {
        Some((name, _)) => Err(format!(
            "`{name}` is not supported; use a token or a client certificate"
        )),
        None => Ok((cluster, user)),
    }
}

fn named<T>(
    documents: &mut [Document],
    list: fn(&mut Document) -> Option<Vec<Named<T>>>,
    name: Option<String>,
) -> Option<T> {
    let name = name?;
    let mut all = documents.iter_mut().filter_map(list).flatten();
    all.find(|one| one.name.as_ref() == Some(&name))?.value
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTEXT: &str = "current-context: c\ncontexts: [{name: c, context: {cluster: k, user: u}}]\n";
    const CLUSTER: &str =
        "clusters: [{name: j, cluster: {proxy-url: p}}, {name: k, cluster: {server: first}}]\n";

    fn read_bytes(bytes: impl AsRef<[u8]>) -> Result<(Cluster, User), String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        read(file.path())
    }

    #[test]
    fn the_first_document_that_sets_something_counts() {
        let second = "current-context: d\nclusters: [{name: k, cluster: {server: second}}]\n\
                      users: [{name: u, user: {token: 007, exec: null}}]\n";
        let (cluster, user) =
            read_bytes(format!("{CONTEXT}{CLUSTER}users: null\n---\n{second}---\n")).unwrap();
        assert_eq!(cluster.server.as_deref(), Some("first"));
        assert_eq!(user.token.as_deref(), Some("007"));
    }

    #[test]
    fn a_file_that_powershell_wrote_is_read() {
        let text = format!("\u{feff}{CONTEXT}{CLUSTER}").replace('\n', "\r\n");
        let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read_bytes(bytes).unwrap().0.server.as_deref(), Some("first"));
    }

    #[test]
    fn what_is_missing_or_unsupported_is_named() {
        let user = |user| format!("{CONTEXT}{CLUSTER}users: [{{name: u, user: {{{user}}}}}]");
        let cluster = |cluster| format!("{CONTEXT}clusters: [{{name: k, cluster: {{{cluster}}}}}]");
        for (text, start) in [
            (String::new(), "no current context"),
            (CONTEXT.to_owned(), "the context's cluster is missing"),
            (user("as: admin"), "`as`"),
            (user("username: admin"), "`username`"),
            (user("auth-provider: {name: oidc}"), "`auth-provider`"),
            (user("token: [a]"), "not a valid kubeconfig"),
            (cluster("proxy-url: p"), "`proxy-url`"),
            (cluster("tls-server-name: n"), "`tls-server-name`"),
        ] {
            let error = read_bytes(&text).err().unwrap();
            assert!(error.starts_with(start), "{text}: {error}");
        }
    }
}
