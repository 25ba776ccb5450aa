local cjson, safe = require "cjson", require "cjson.safe"
require "table.nkeys"
local tests = {}

tests["values come back as they went"] = function()
  local text = '{"a":[1,2.5,-3e2,true,false,null,"\\u00e9\\ud83d\\ude00\\n\\/"],"b":{}}'
  local value = cjson.decode(text)
  check(value.a[7], "é😀\n/")
  check(value.a[6] == ngx.null, true)
  check(#value.a, 7)
  check(cjson.decode(cjson.encode(value)), value)
end

tests["texts are written like cjson writes them"] = function()
  check(cjson.encode("a/b\"\\\n\1\127é"), '"a\\/b\\"\\\\\\n\\u0001\\u007fé"')
  check(cjson.encode({}), "{}")
  check(cjson.encode({ 1, "x", ngx.null, true }), '[1,"x",null,true]')
  check(cjson.encode({ [1] = 1, [3] = 3 }), "[1,null,3]")
  check(cjson.encode(setmetatable({}, cjson.array_mt)), "[]")
  check(cjson.encode(setmetatable({}, cjson.empty_array_mt)), "[]")
  check(cjson.encode({ a = cjson.empty_array }), '{"a":[]}')
  check(cjson.encode(0.1), "0.1")
  check(cjson.encode(1e15), "1e+15")
  check(cjson.encode(123456789012), "123456789012")
  check(cjson.encode(12345678901234567), "1.2345678901235e+16")
end

tests["what LuaJIT cannot serialize works too"] = function()
  check(cjson.decode('{"a":1,"a":2}'), { a = 2 })
  local deep = ("["):rep(500) .. ("]"):rep(500)
  local value = cjson.decode(deep)
  check(cjson.encode(value), ("["):rep(499) .. "{}" .. ("]"):rep(499))
  check(cjson.encode({ 1, nil, 3 }), "[1,null,3]")
  check(cjson.encode({ [0] = "a" }), '{"0":"a"}')
  check(cjson.encode({ 1, a = 2 }), '{"1":1,"a":2}')
end

tests["texts, arrays and objects may have any length"] = function()
  local lengths = { 0, 1, 191, 192, 193, 222, 223, 224, 8126, 8127, 8128, 8129, 8159, 8160, 8161, 70000 }
  for _, length in ipairs(lengths) do
    local text = ("x"):rep(length)
    check(cjson.encode(text) == '"' .. text .. '"' and cjson.decode('"' .. text .. '"') == text, true)
    local array, object = setmetatable({}, cjson.array_mt), {}
    for i = 1, length do
      array[i], object["k" .. i] = i, i
    end
    local read = cjson.decode("[" .. cjson.encode(array) .. "," .. cjson.encode(object) .. "]")
    check({ #read[1], read[1][length], table.nkeys(read[2]), read[2]["k" .. length] },
      { length, length > 0 and length or nil, length, length > 0 and length or nil })
  end
end

tests["both ways of writing give the same values"] = function()
  -- A lower precision is always written by the second way.
  local other = cjson.new()
  other.encode_number_precision(13)
  local seed = 1
  local function random(limit)
    seed = seed * 16807 % 2147483647
    return seed % limit
  end
  local function value(depth)
    local kind = random(depth > 4 and 5 or 8)
    if kind < 2 then
      return random(2) == 0 and random(1000000) / 64 or random(1000)
    elseif kind < 4 then
      return ("k\"/é\n"):rep(random(4)) .. random(100)
    elseif kind == 4 then
      return random(2) == 0
    end
    local t = {}
    for i = 1, random(6) do
      t[kind == 5 and i or "k" .. random(50)] = value(depth + 1)
    end
    return t
  end
  for _ = 1, 500 do
    local original = value(0)
    check(cjson.decode(cjson.encode(original)), original)
    check(cjson.decode(other.encode(original)), original)
  end
end

tests["numbers are written like %.14g, and by cjson.safe like %.16g"] = function()
  local numbers = {
    0.1, 1 / 3, -2.5, 1e14, 123456789012345, 1e-5, 0.0001234, 1.5e300, 99999999999999.5, -1e-7, 2 ^ 31,
  }
  for _, number in ipairs(numbers) do
    check(cjson.encode(number), ("%.14g"):format(number))
    check(safe.encode(number), ("%.16g"):format(number))
  end
end

tests["cjson.safe keeps large numbers and arrays with holes"] = function()
  check(safe.encode({ at = 1700000000123456 }), '{"at":1700000000123456}')
  check(safe.encode({ [12] = 1700000000123456 }), "[" .. ("null,"):rep(11) .. "1700000000123456]")
  check(require("kong.tools.cjson").encode({ 1700000000123456 }), "[1700000000123456]")
end

tests["errors have the texts of cjson"] = function()
  local function fails(text, expected)
    local value, err = safe.decode(text)
    check({ value, err }, { nil, expected })
  end
  fails("{a}", "Expected object key string but found invalid token at character 2")
  fails("", "Expected value but found T_END at character 1")
  fails("[1,]", "Expected value but found T_ARR_END at character 4")
  fails("[1 2]", "Expected comma or array end but found T_NUMBER at character 4")
  fails('{"a":1', "Expected comma or object end but found T_END at character 7")
  fails("1 x", "Expected the end but found invalid token at character 3")
  fails('"\\x"', "Expected value but found invalid escape code at character 2")
  fails('"\\ud800"', "Expected value but found invalid unicode escape code at character 2")
  fails(("["):rep(1001), "Found too many nested data structures (1001) at character 1001")
  check({ safe.encode(print) }, { nil, "Cannot serialise function: type not supported" })
  check({ safe.encode({ [2 ^ 16] = 1 }) }, { nil, "Cannot serialise table: excessively sparse array" })
  check({ safe.encode(0 / 0) }, { nil, "Cannot serialise number: must not be NaN or Inf" })
  local loop = {}
  loop[1] = loop
  check({ safe.encode(loop) }, { nil, "Cannot serialise, excessive depth (1001)" })
end

tests["an error is raised where the script called"] = function()
  local ok, err = pcall(function()
    cjson.decode("x")
  end)
  check(ok, false)
  check(err:match("^cjson.lua:%d+: (.*)"), "Expected value but found invalid token at character 1")
end

tests["an instance has settings of its own"] = function()
  local own = cjson.new()
  own.encode_escape_forward_slash(false)
  own.encode_empty_table_as_object(false)
  own.decode_array_with_array_mt(true)
  check(own.encode({ a = {}, b = nil }), '{"a":[]}')
  check(own.encode("/"), '"/"')
  check(own.encode(own.decode("[]")), "[]")
  check(cjson.encode("/"), '"\\/"')
  check(cjson.encode(cjson.decode("[]")), "{}")
end

return tests
