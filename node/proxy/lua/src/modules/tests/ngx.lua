local tests = {}

tests["base64 accepts what nginx accepts"] = function()
  check(ngx.encode_base64("hello"), "aGVsbG8=")
  check(ngx.encode_base64("hello", true), "aGVsbG8")
  check(ngx.encode_base64(nil), "")
  check(ngx.decode_base64("aGVsbG8"), "hello")
  check(ngx.decode_base64("aGVsbG8=ignored"), "hello")
  check(ngx.decode_base64("a-_b"), nil)
  check(ngx.decode_base64("aGVsb"), nil)
  local url = require "ngx.base64"
  check(url.encode_base64url("\255\254\253?"), "__79Pw")
  check(url.decode_base64url("__79Pw"), "\255\254\253?")
  check({ url.decode_base64url("+/") }, { nil, "invalid input" })
end

tests["digests have known values"] = function()
  check(ngx.md5("hello"), "5d41402abc4b2a76b9719d911017c592")
  check(ngx.encode_base64(ngx.md5_bin("hello")), "XUFAKrxLKna5cZ2REBfFkg==")
  check(ngx.encode_base64(ngx.sha1_bin("hello")), "qvTGHdzF6KLavt4PO0gs2a6pQ00=")
  check(ngx.encode_base64(ngx.hmac_sha1("thisisverysecretstuff", "some string we want to sign")),
    "R/pvxzHC4NLtj7S+kXFg/NePTmk=")
  check(ngx.crc32_long("hello"), 907060870)
end

tests["URLs are escaped and read"] = function()
  check(ngx.escape_uri("a b/c?é~"), "a%20b%2Fc%3F%C3%A9~")
  check(ngx.escape_uri("a b/c?d", 0), "a%20b/c%3Fd")
  check(ngx.unescape_uri("b%20r56+7%zz"), "b r56 7%zz")
  check(ngx.encode_args({ foo = "x y" }), "foo=x%20y")
  check(ngx.encode_args({ a = { 1, 2 } }), "a=1&a=2")
  check(ngx.encode_args({ a = true }), "a")
  check(ngx.encode_args({ a = false }), "")
  check(ngx.decode_args("a=1&b&a=2&c=&=x&a=%33"), { a = { "1", "2", "3" }, b = true, c = "" })
  check({ ngx.decode_args("a=1&b=2", 1) }, { { a = "1" }, "truncated" })
  check(pcall(ngx.encode_args, { a = print }), false)
end

tests["dates have the formats of HTTP"] = function()
  check(ngx.http_time(1290079655), "Thu, 18 Nov 2010 11:27:35 GMT")
  check(ngx.cookie_time(1290079655), "Thu, 18-Nov-10 11:27:35 GMT")
  check(ngx.parse_http_time("Thu, 18 Nov 2010 11:27:35 GMT"), 1290079655)
  check(ngx.parse_http_time("yesterday"), nil)
  -- Time may pass between two looks at the clock.
  local before, now = os.time(), ngx.now()
  check(before <= now and now < os.time() + 2, true)
  check(ngx.time() % 1, 0)
  local day, today = os.date("%Y-%m-%d"), ngx.today()
  check(today == day or today == os.date("%Y-%m-%d"), true)
end

tests["constants and versions are those of nginx"] = function()
  check({ ngx.HTTP_OK, ngx.HTTP_GET, ngx.ERR, ngx.DONE }, { 200, 2, 4, -4 })
  check(ngx.config.subsystem, "http")
  check(ngx.config.nginx_version >= 1025000, true)
  check({ ngx.worker.id(), ngx.worker.count(), ngx.worker.exiting() }, { 0, 1, false })
  check(tostring(ngx.null), "userdata: NULL")
end

return tests
