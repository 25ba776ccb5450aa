//! The codes of warnings about a valid configuration, most severe first. Their names must not change, because users
//! search for them.

macro_rules! codes {
    ($($(#[doc = $cause:literal])+ $code:ident $name:literal $hint:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Code { $($code,)* }

        impl Code {
            pub const ALL: &[Code] = &[$(Code::$code,)*];

            pub fn name(self) -> &'static str {
                match self { $(Code::$code => $name,)* }
            }

            /// Returns the code's name in `UpperCamelCase`, for use as the reason of a Kubernetes Event.
            pub fn reason(self) -> &'static str {
                match self { $(Code::$code => stringify!($code),)* }
            }

            /// Returns what causes the warning, in Markdown for the manual.
            pub fn meaning(self) -> &'static str {
                match self { $(Code::$code => concat!($($cause),+),)* }
            }

            pub fn hint(self) -> &'static str {
                match self { $(Code::$code => $hint,)* }
            }
        }
    };
}

codes! {
    /// A route or its service has an authentication, authorization or limiting plugin, but another route without that
    /// plugin matches the requests first.
    HiddenProtection "hidden-protection" "narrow the other route, or write both with `match` or both without it",
    /// A route has a plugin such as `key-auth`, but some of its requests go to another route without that plugin. For
    /// example, route A matches only on the path `/admin` and has `key-auth`. Route B matches on the path `/` and the
    /// method GET. Two conditions outrank one, so `GET /admin` goes to route B. OPTIONS requests never cause this
    /// warning.
    PartialProtection "partial-protection" "give this route the `hosts` and `methods` of the other too, or protect the other",
    /// Some services in a route's `backends` require authentication, and others do not.
    OpenBackend "open-backend" "put the authentication on the route, or on each service",
    /// A route, or one of its paths or rules, never matches, because routes with a higher priority take all its
    /// requests.
    HiddenRoute "hidden-route" "narrow the other route, or remove this one; `troop route explain` shows the order",
    /// Two routes with equal priority match the same requests, so the winner depends on id or creation time.
    DuplicateRoute "duplicate-route" "remove one of them, or give it another host, path or method",
    /// A field such as a route's `backends` or a plugin's `anonymous` names an entity that does not exist. You also get
    /// this warning if no route matches the `redirect_uri` of an OpenID Connect plugin.
    MissingEntity "missing-entity" "correct the name, or create the entity",
    /// `acl`, or a plugin scoped to a consumer or group, is used without an authentication plugin.
    NoAuthentication "no-authentication" "add an authentication plugin, such as key-auth",
    /// The `session` plugin is combined with an authentication plugin that lacks `anonymous`, so requests with only a
    /// session cookie are refused.
    NoAnonymous "no-anonymous" "set `anonymous` in the authentication plugin, and deny that consumer with acl or request-termination",
    /// Health checks cannot detect that a target has failed, for example because `healthy.interval: 0` turns off the
    /// regular probes. You also get this warning if a target has `failover: true` and its upstream has no health
    /// checks.
    NeverUnhealthy "never-unhealthy" "in `active`, set `healthy.interval`, and `tcp_failures`, `timeouts` and `http_failures` of `unhealthy`",
    /// Health checks can mark a target unhealthy, but can never mark it healthy again.
    NeverHealthy "never-healthy" "set `active.unhealthy.interval` and `active.healthy.successes`; for passive checks, unset `ejection_time`",
    /// Requests fail for one of these reasons: an upstream's `healthchecks.threshold` is 100; all `backends` of a route
    /// have the weight 0; a backend has no service and the `status` 500; an AI model has a cost limit but no prices;
    /// `openid-connect` has neither `client_id` nor `audience_required`; or `ai-prompt-guard` has an invalid regex.
    AlwaysFails "always-fails" "correct the value",
    /// The `upstream_url` of a model ends in `/v1`, as the base URL of an SDK does. As in Kong, requests go to exactly this
    /// URL, where most servers answer with 404.
    BaseUrl "base-url" "write the URL of the endpoint, such as /v1/chat/completions",
    /// `ai-proxy-advanced` has several targets, some with an `upstream_url`, but tries no other target when one answers with
    /// 503. Servers such as llama.cpp do so while they load their model.
    NoFailover "no-failover" "add `http_503` to `balancer.failover_criteria`",
    /// The `ordering` fields of plugins form a cycle.
    OrderingCircle "ordering-circle" "remove one `before` or `after`",
    /// A plugin accepts tokens that were issued for other applications: `openid-connect` or `oidc` with `verify_audience` off,
    /// `openid-connect` with the chosen method `userinfo`, or `jwt-keycloak` without `audience_required`. A required scope, role,
    /// group or consumer ends the warning, unless the route serves MCP tools.
    AnyAudience "any-audience" "set `audience_required`, or turn `verify_audience` on",
    /// A `cors` plugin or route filter allows `credentials` for all origins.
    AnyOrigin "any-origin" "list the origins, or turn `credentials` off",
    /// Clients can choose the upstream server, because the field `host` of `route-transformer-advanced` comes entirely
    /// from a header or the query.
    AnyHost "any-host" "fix the end of the name, as in $(headers.x_region).shop.internal",
    /// `ldap-auth` sends passwords to a remote LDAP server without TLS.
    ClearPassword "clear-password" "set `ldaps` or `start_tls`",
    /// A rate limit counts by `path`, and runs on a route that has other paths. Requests for those paths are not
    /// exempt, but get the same limit for each client address.
    OtherPaths "other-paths" "to limit only this path, put the plugin on a route that has no other path",
    /// A rate limit for a day or longer is counted locally. Each node then admits the whole limit,
    /// and a restart gives it back. A [quota](../guides/usage.md) needs the cluster or Redis.
    LocalQuota "local-quota" "set `policy`, or `strategy` in the advanced plugins, to `cluster`",
    /// A path such as `/api/*`, `/u/:id` or `/u/{id}` looks like a pattern, but is matched literally.
    LiteralPath "literal-path" "a prefix such as /api needs no wildcard; for a parameter write ~/u/[^/]+ in `paths`, or `regex` in a rule",
    /// A route's path contains a query string.
    QueryInPath "query-in-path" "use `query` in `match.rules`",
    /// `regex_priority` is negative or too large. As in Kong, the value then interferes with the other criteria for
    /// ordering routes, such as the number of `headers`.
    RegexPriority "regex-priority" "use a value from 0 to 1023; with up to three `headers`, a multiple of 8",
    /// A route expression contains <code>a &#124;&#124; b && c</code>, which means <code>(a &#124;&#124; b) &&
    /// c</code>.
    MixedOperators "mixed-operators" "add brackets",
    /// A route expression tests the path only with `=^` (ends with) or `contains`, so `strip_path` [removes the wrong
    /// part](expressions.md) of the path.
    StrippedPath "stripped-path" "set `strip_path: false`",
    /// An origin in `cors`, `grpc-web` or `ai-mcp-proxy` uses `*` as a wildcard, or can match no page. For example, it
    /// lacks its scheme, or is several origins with commas between them.
    CorsOrigin "cors-origin" "write an origin as https://shop.test, or as a regular expression",
    /// A route uses `cors`, but does not match OPTIONS requests.
    CorsPreflight "cors-preflight" "add OPTIONS to the methods of the route",
    /// A vault reference is in a field that does not support references, or is embedded in other text.
    LiteralReference "literal-reference" "write the value itself; the reference of entities and plugins says which fields take a reference",
    /// A password in a declarative file looks like a hash, and would be hashed again.
    HashedTwice "hashed-twice" "set `_transform: false` if the secrets of the file are hashed",
    /// A mapping in a declarative file has the same key twice, or a secrets file has the same name twice.
    DuplicateKey "duplicate-key" "join the two values, or remove one",
    /// `declarative_config` has several YAML documents.
    SecondDocument "second-document" "move the others to files of their own",
    /// `troop config validate` cannot check a reference from [one team's
    /// file](../guides/declarative.md#one-file-for-each-team) to an entity outside that file.
    OutsideReference "outside-reference" "`troop config diff` checks that",
    /// A declarative file has `_workspace`, which troop [turns into a tag](../kong/enterprise.md#workspaces).
    Workspace "workspace" "write `_info.select_tags` instead",
    /// A field or plugin does nothing where it is used, such as a service's `ca_certificates` with `tls_verify: false`,
    /// `consistent-hashing` without `hash_on`, or the `path` of a rate limit that does not count by path. The warning's
    /// message gives the reason.
    NoEffect "no-effect" "remove or correct it",
}

impl Code {
    /// Formats the text of a warning, without its location: the message, the hint and the code's name.
    pub fn explain(self, message: &str) -> String {
        format!("{message}; hint: {} [{}]", self.hint(), self.name())
    }
}
