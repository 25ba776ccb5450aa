//! The kinds of warnings about a valid configuration, the gravest first. Users search for their names, so these stay.

macro_rules! codes {
    ($($code:ident $name:literal $hint:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Code { $($code,)* }

        impl Code {
            pub const ALL: &[Code] = &[$(Code::$code,)*];

            pub fn name(self) -> &'static str {
                match self { $(Code::$code => $name,)* }
            }

            /// The name as the reason of a Kubernetes Event.
            pub fn reason(self) -> &'static str {
                match self { $(Code::$code => stringify!($code),)* }
            }

            pub fn hint(self) -> &'static str {
                match self { $(Code::$code => $hint,)* }
            }
        }
    };
}

codes! {
    HiddenProtection "hidden-protection" "narrow the other route, or write both with `match` or both without it",
    PartialProtection "partial-protection" "give this route the `hosts` and `methods` of the other too, or protect the other",
    OpenBackend "open-backend" "put the authentication on the route, or on each service",
    HiddenRoute "hidden-route" "narrow the other route, or remove this one; `troop route explain` shows the order",
    DuplicateRoute "duplicate-route" "remove one of them, or give it another host, path or method",
    MissingEntity "missing-entity" "correct the name, or create the entity",
    NoAuthentication "no-authentication" "add an authentication plugin, such as key-auth",
    NoAnonymous "no-anonymous" "set `anonymous` in the authentication plugin, and deny that consumer with acl or request-termination",
    NeverUnhealthy "never-unhealthy" "in `active`, set `healthy.interval`, and `tcp_failures`, `timeouts` and `http_failures` of `unhealthy`",
    NeverHealthy "never-healthy" "set `active.unhealthy.interval` and `active.healthy.successes`; for passive checks, `ejection_time` is enough",
    AlwaysFails "always-fails" "correct the value",
    EncodedSecret "encoded-secret" "write a text here, and give the sender whsec_ followed by the Base64 of that text",
    OrderingCircle "ordering-circle" "remove one `before` or `after`",
    AnyAudience "any-audience" "set `audience_required`; in the plugin oidc, use `bearer_jwt_auth_enable` without introspection",
    AnyOrigin "any-origin" "list the origins, or turn `credentials` off",
    AnyHost "any-host" "fix the end of the name, as in $(headers.x_region).shop.internal",
    ClearPassword "clear-password" "set `ldaps` or `start_tls`",
    OtherPaths "other-paths" "to limit only this path, put the plugin on a route that has no other path",
    LiteralPath "literal-path" "a prefix such as /api needs no wildcard; for a parameter write ~/u/[^/]+ in `paths`, or `regex` in a rule",
    QueryInPath "query-in-path" "use `query` in `match.rules`",
    RegexPriority "regex-priority" "use a value from 0 to 1023; with up to three `headers`, a multiple of 8",
    MixedOperators "mixed-operators" "add brackets",
    StrippedPath "stripped-path" "set `strip_path: false`",
    CorsOrigin "cors-origin" "write an origin as https://shop.test, or as a regular expression",
    CorsPreflight "cors-preflight" "add OPTIONS to the methods of the route",
    LiteralReference "literal-reference" "write the value itself; the reference of entities and plugins says which fields take a reference",
    HashedTwice "hashed-twice" "set `_transform: false` if the secrets of the file are hashed",
    RandomSecret "random-secret" "set `config.secret`, for example to a vault reference",
    DuplicateKey "duplicate-key" "join the two values, or remove one",
    SecondDocument "second-document" "move the others to files of their own",
    OutsideReference "outside-reference" "`troop config diff` checks that",
    Workspace "workspace" "write `_info.select_tags` instead",
    NoEffect "no-effect" "remove or correct it",
}

impl Code {
    /// What follows the place in a warning.
    pub fn explain(self, message: &str) -> String {
        format!("{message}; hint: {} [{}]", self.hint(), self.name())
    }
}
