local jwt, validators = require "resty.jwt", require "resty.jwt-validators"
local parser = require "kong.plugins.jwt.jwt_parser"
local pkey = require "resty.openssl.pkey"
local tests = {}

-- The example of jwt.io.
local TOKEN = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9."
  .. "eyJzdWIiOiIxMjM0NTY3ODkwIiwibmFtZSI6IkpvaG4gRG9lIiwiaWF0IjoxNTE2MjM5MDIyfQ"
  .. ".SflKxwRJSMeKKF2QT4fwpMeJf36POk6yJV_adQssw5c"

tests["a known token is verified"] = function()
  local object = jwt:verify("your-256-bit-secret", TOKEN)
  check({ object.verified, object.payload.name }, { true, "John Doe" })
  object = jwt:verify("another secret", TOKEN)
  check({ object.valid, object.verified, object.reason:match("^signature mismatch") },
    { true, false, "signature mismatch" })
  object = jwt:verify("x", "nonsense")
  check({ object.valid, object.reason }, { false, "invalid jwt string" })
  check(parser:new(TOKEN):verify_signature("your-256-bit-secret"), true)
end

local KEYS = {
  HS512 = "secret",
  RS256 = pkey.new({ type = "RSA", bits = 2048 }),
  ES256 = pkey.new({ type = "EC", curve = "prime256v1" }),
  ES512 = pkey.new({ type = "EC", curve = "secp521r1" }),
  EdDSA = pkey.new({ type = "Ed25519" }),
}
KEYS.PS384 = KEYS.RS256

tests["tokens are signed with every kind of key"] = function()
  for algorithm, key in pairs(KEYS) do
    local private = type(key) == "string" and key or key:to_PEM("private")
    local public = type(key) == "string" and key or key:to_PEM("public")
    local token = jwt:sign(private, { header = { typ = "JWT", alg = algorithm }, payload = { sub = "a" } })
    check({ algorithm, jwt:verify(public, token).verified }, { algorithm, true })
    local parsed = parser:new(token)
    check({ parsed.claims.sub, parsed:verify_signature(public) }, { "a", true })
    check(parser:new(parser.encode({ sub = "b" }, private, algorithm)):verify_signature(public), true)
    local forged = token:sub(1, -6) .. (token:sub(-5, -5) == "A" and "B" or "A") .. token:sub(-4)
    check({ algorithm, jwt:verify(public, forged).verified }, { algorithm, false })
  end
end

tests["a public key is no shared secret"] = function()
  local public = KEYS.RS256:to_PEM("public")
  local ok, err = pcall(jwt.sign, jwt, "x", { header = { alg = "none" }, payload = {} })
  check({ ok, err.reason }, { false, "unsupported algorithm none" })
  local token = jwt:sign(public, { header = { alg = "HS256" }, payload = {} })
  check(jwt:verify(public, token).reason, "a public key is no shared secret")
  check(parser:new(token):verify_signature(public), false)
end

local function verify(payload, ...)
  return jwt:verify("s", jwt:sign("s", { header = { alg = "HS256" }, payload = payload }), ...)
end

tests["claims are checked"] = function()
  check(verify({ exp = ngx.time() - 10 }).reason:match("^'exp' claim expired at"), "'exp' claim expired at")
  check(verify({ nbf = ngx.time() + 10 }).verified, false)
  check(verify({ exp = ngx.time() + 10 }).verified, true)
  local rules = {
    iss = validators.equals("me"), aud = validators.opt_matches("^a"), exp = validators.is_not_expired(),
  }
  check(verify({ iss = "me", exp = ngx.time() + 10 }, rules).verified, true)
  check(verify({ exp = ngx.time() + 10 }, rules).reason, "'iss' claim is required.")
  check(verify({ iss = "you", exp = ngx.time() + 10 }, rules).verified, false)
end

tests["a required claim must also pass the rule within"] = function()
  local rules = { exp = validators.required(validators.is_not_expired()) }
  check(verify({ exp = ngx.time() - 10 }, rules).verified, false)
  check(verify({ exp = ngx.time() + 10 }, rules).verified, true)
  check(verify({}, rules).reason, "'exp' claim is required.")
end

tests["options of older versions stand for rules"] = function()
  local before, later = ngx.time() - 100, ngx.time() + 100
  check(verify({ iss = "me", exp = later }, { require_exp_claim = true, valid_issuers = { "me" } }).verified, true)
  check(verify({ iss = "you", exp = later }, { valid_issuers = { "me" } }).verified, false)
  check(verify({ exp = before }, { require_exp_claim = true }).verified, false)
  check(verify({}, { require_exp_claim = true }).reason, "'exp' claim is required.")
  check(verify({ exp = before }, { lifetime_grace_period = 200 }).verified, true)
  -- The period holds until the next one.
  check(verify({}, { lifetime_grace_period = 0 }).reason, "Missing one of claims - [ nbf, exp ].")
end

tests["Kong's parser names what is wrong"] = function()
  check({ parser:new("a.b.c") }, { nil, "invalid JSON" })
  local token = parser:new(parser.encode({ exp = ngx.time() - 5, nbf = "soon" }, "k"))
  check({ token:verify_registered_claims({ "exp", "nbf" }) },
    { false, { exp = "token expired", nbf = "must be a number" } })
  check({ token:check_maximum_expiration(10) }, { true })
  token = parser:new(parser.encode({ exp = ngx.time() + 500 }, "k"))
  check({ token:check_maximum_expiration(10) }, { false, { exp = "exceeds maximum allowed expiration" } })
  check(pcall(parser.encode, {}, "k", "none"), false)
end

tests["Kong's parser reads both alphabets"] = function()
  for _, text in ipairs({ "+/+/", "-_-_" }) do
    check(parser:base64_decode(text), "\251\255\191")
  end
end

return tests
