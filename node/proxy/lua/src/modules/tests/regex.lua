local re = ngx.re
local tests = {}

tests["captures are numbered and named"] = function()
  local m = re.match("hello, 1234", "([a-z]+), (?<number>[0-9]+)(x)?", "jo")
  check({ m[0], m[1], m[2], m[3], m.number }, { "hello, 1234", "hello", "1234", false, "1234" })
  check(re.match("hello", "[0-9]"), nil)
  check(re.match("Hello", "hello", "i")[0], "Hello")
  check({ re.find("hello, 1234", "([a-z])([0-9]+)?[, ]+(12)", "jo", nil, 3) }, { 8, 9 })
end

tests["a context says where to go on"] = function()
  local ctx = { pos = 2 }
  check(re.match("1234, hello", "[0-9]+", "", ctx)[0], "234")
  check(ctx.pos, 5)
  check(re.match("1234, hello", "[0-9]+", "a", ctx), nil)
end

tests["patterns may look around, and be anchored or extended"] = function()
  check(re.match("price: 12", "(?<=: )\\d+")[0], "12")
  check(re.match("ab", "b", "a"), nil)
  check(re.match("ab", " a b # comment", "xa")[0], "ab")
  check(re.match("é", "^.$"), nil)
  check(re.match("é", "^.$", "u")[0], "é")
end

tests["gmatch finds all"] = function()
  local words = {}
  for m in re.gmatch("hello, world!", "[a-z]+", "i") do
    words[#words + 1] = m[0]
  end
  check(words, { "hello", "world" })
  local count = 0
  for _ in re.gmatch("abc", "x*") do
    count = count + 1
  end
  check(count, 4)
end

tests["texts are replaced by templates and functions"] = function()
  check({ re.sub("hello, 1234", "([0-9])[0-9]", "[$0][${1}]$$") }, { "hello, [12][1]$34", 1 })
  check({ re.gsub("hello, world", "([a-z])[a-z]+", "[$0,$1]", "i") }, { "[hello,h], [world,w]", 2 })
  check({ re.gsub("abc", "", "-") }, { "-a-b-c-", 4 })
  check({ re.gsub("a1b22", "[0-9]+", function(m)
    ngx.sleep(0)
    return "<" .. #m[0] .. ">"
  end) }, { "a<1>b<2>", 2 })
  check({ re.gsub("abc", "x", "y") }, { "abc", 0 })
end

tests["a broken pattern is an error"] = function()
  local m, err = re.match("a", "(")
  check(m, nil)
  check(err:find("pcre2_compile() failed", 1, true), 1)
end

tests["a pattern that takes for ever is ended"] = function()
  local started = thread_clock()
  local m, err = re.match(("a"):rep(40) .. "b", "^(a+)+(\\1)*$", "")
  check({ m, err and err:match("^pcre2_match%(%) failed") }, { nil, "pcre2_match() failed" })
  check(thread_clock() - started < 2, true)
end

tests["texts are split"] = function()
  local split = require("ngx.re").split
  check(split("a,b,c,d", ","), { "a", "b", "c", "d" })
  check(split("a,b,c,d", "(,)"), { "a", ",", "b", ",", "c", ",", "d" })
  check(split("a,b,c,d", ",", nil, nil, 3), { "a", "b", "c,d" })
  check(split(nil, ","), { "nil" })
  check(split("abcd", ""), { "a", "b", "c", "d" })
end

return tests
