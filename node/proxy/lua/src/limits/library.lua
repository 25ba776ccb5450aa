-- Functions of the standard library that could end the process or hold the worker, where no limit ends them.
local native = ...
local type, select, error, getmetatable, rawget = type, select, error, getmetatable, rawget
local sub, concat, tonumber = string.sub, table.concat, tonumber

-- Patterns. The originals are used where they take little time at the worst: for each repeated part of a pattern,
-- that is as often as the text has characters. `%b` and `%1` count as repeated, and each optional part doubles it.
local raw_find, raw_match, raw_gmatch, raw_gsub = string.find, string.match, string.gmatch, string.gsub
local slow_find = native.find
local WORK_MAX = 1e7

-- The longest text for which the original is used, by pattern.
local length_max, known = {}, 0

local function classify(pattern)
  local _, repeated = raw_gsub(pattern, "[*+%-]", "")
  local _, scanning = raw_gsub(pattern, "%%[b1-9]", "")
  local _, optional = raw_gsub(pattern, "%?", "")
  repeated = repeated + scanning
  local is_linear = repeated == 0 and optional <= 3
  local longest = is_linear and 1 / 0 or (WORK_MAX / 2 ^ optional) ^ (1 / (repeated + 1))
  -- Patterns that are made for each request would fill the memory.
  if known >= 1000 then
    length_max, known = {}, 0
  end
  length_max[pattern], known = longest, known + 1
  return longest
end

-- Numbers count as texts, but have no length.
function string.find(text, pattern, init, plain)
  if plain or type(text) ~= "string" or #text <= (length_max[pattern] or classify(pattern)) then
    return raw_find(text, pattern, init, plain)
  end
  -- It refuses malformed patterns.
  raw_find("", pattern)
  return slow_find(text, pattern, init)
end

local function captures(text, first, last, capture, ...)
  if capture == nil then
    return first and sub(text, first, last)
  end
  return capture, ...
end

function string.match(text, pattern, init)
  if type(text) ~= "string" or #text <= (length_max[pattern] or classify(pattern)) then
    return raw_match(text, pattern, init)
  end
  raw_find("", pattern)
  return captures(text, slow_find(text, pattern, init))
end

function string.gmatch(text, pattern)
  if type(text) ~= "string" or #text <= (length_max[pattern] or classify(pattern)) then
    return raw_gmatch(text, pattern)
  end
  -- Here it is no anchor.
  if sub(pattern, 1, 1) == "^" then
    pattern = "%" .. pattern
  end
  raw_find("", pattern)
  local at = 1
  local function advance(first, last, ...)
    if not first then
      at = #text + 2
      return nil
    end
    at = last >= first and last + 1 or first + 1
    return captures(text, first, last, ...)
  end
  return function()
    if at <= #text + 1 then
      return advance(slow_find(text, pattern, at))
    end
  end
end

-- A replacement function that calls the original `gsub` again would use up the stack of the thread, and could
-- not wait.
local function from_template(template, whole, ...)
  local all = { [0] = whole, ... }
  if all[1] == nil then
    all[1] = whole
  end
  return (raw_gsub(template, "%%(.)", function(char)
    local index = tonumber(char)
    if not index then
      return char
    elseif all[index] == nil then
      error("invalid capture index")
    end
    return all[index] .. ""
  end))
end

local function replacement(by, whole, capture, ...)
  local kind = type(by)
  if kind == "string" or kind == "number" then
    return from_template(by .. "", whole, capture, ...)
  end
  local key = capture
  if key == nil then
    key = whole
  end
  local value
  if kind == "table" then
    value = by[key]
  elseif capture == nil then
    value = by(whole)
  else
    value = by(capture, ...)
  end
  if not value then
    return whole
  elseif type(value) ~= "string" and type(value) ~= "number" then
    error("invalid replacement value (a " .. type(value) .. ")", 3)
  end
  return value
end

local function replace_at(text, by, first, last, ...)
  if not first then
    return nil
  end
  return first, last, replacement(by, sub(text, first, last), ...)
end

function string.gsub(text, pattern, by, max)
  local kind = type(by)
  text, pattern = text .. "", pattern .. ""
  if kind ~= "function" and kind ~= "table" and #text <= (length_max[pattern] or classify(pattern)) then
    return raw_gsub(text, pattern, by, max)
  end
  max = max or #text + 1
  local is_anchored = sub(pattern, 1, 1) == "^"
  local pieces, count, at = {}, 0, 1
  while count < max do
    local first, last, value = replace_at(text, by, string.find(text, pattern, at))
    if not first then
      break
    end
    count = count + 1
    pieces[#pieces + 1] = sub(text, at, first - 1)
    pieces[#pieces + 1] = value
    if last >= first then
      at = last + 1
    else
      -- An empty match: the next character stays.
      pieces[#pieces + 1] = sub(text, first, first)
      at = first + 1
      if first > #text then
        break
      end
    end
    if is_anchored then
      break
    end
  end
  pieces[#pieces + 1] = sub(text, at)
  return concat(pieces), count
end

-- The same for `__tostring`.
local raw_tostring, metafield = tostring, native.metafield

local function to_text(value)
  local kind = type(value)
  if kind == "table" or kind == "userdata" then
    local meta = getmetatable(value)
    if meta then
      local convert
      if type(meta) == "table" and rawget(meta, "__metatable") == nil then
        convert = rawget(meta, "__tostring")
      else
        convert = metafield(value, "__tostring")
      end
      if convert then
        return convert(value)
      end
    end
  end
  return raw_tostring(value)
end

function tostring(...)
  if select("#", ...) == 0 then
    error("bad argument #1 to 'tostring' (value expected)", 2)
  end
  return to_text((...))
end

local raw_format = string.format

local function texts(count, value, ...)
  if count == 0 then
    return
  end
  local kind = type(value)
  if kind == "table" or kind == "userdata" then
    value = to_text(value)
  end
  return value, texts(count - 1, ...)
end

function string.format(format, ...)
  for i = 1, select("#", ...) do
    local kind = type((select(i, ...)))
    if kind == "table" or kind == "userdata" then
      return raw_format(format, texts(select("#", ...), ...))
    end
  end
  return raw_format(format, ...)
end

-- The original moves everything down to the position, also what is not there: from -2^31 that takes a minute. Other
-- numbers than these count as -2^31.
local raw_insert = table.insert
local POSITION_MIN, POSITION_MAX = -1000, 2 ^ 31 - 1

function table.insert(list, at, ...)
  if select("#", ...) > 0 then
    local position = tonumber(at) or 1
    if not (position >= POSITION_MIN and position <= POSITION_MAX) then
      error("bad argument #2 to 'insert' (position out of bounds)", 2)
    end
  end
  return raw_insert(list, at, ...)
end

-- Bytecode can make the interpreter do anything, so only text is loaded.
local raw_load, raw_loadfile = load, loadfile

function load(chunk, name, _, environment)
  if type(chunk) == "function" then
    local pieces = {}
    while true do
      local piece = chunk()
      if piece == nil or piece == "" then
        break
      end
      pieces[#pieces + 1] = piece
    end
    chunk, name = concat(pieces), name or "=(load)"
  end
  return raw_load(chunk, name or chunk, "t", environment)
end

function loadstring(text, name)
  return raw_load(text, name or text, "t")
end

-- Without a path they would read the standard input. Like a pipe, it could hold the worker for ever.
local function load_file(path, _, environment)
  if path == nil or native.may_block(path) then
    return nil, "only regular files can be loaded"
  end
  return raw_loadfile(path, "t", environment)
end
loadfile = load_file

function dofile(path)
  local chunk, err = load_file(path)
  if not chunk then
    error(err, 0)
  end
  return chunk()
end

-- With a metatable it could have a finalizer, and those run without limits.
local proxy = newproxy

if native.is_confined then
  function newproxy()
    return proxy()
  end
end

-- A stopped collector would fill the memory of all plugins, and one that runs to the end holds up the worker.
local collect = collectgarbage

function collectgarbage(action)
  if action == "count" then
    return collect("count")
  elseif action == nil or action == "collect" or action == "step" then
    collect("step", 0)
  end
  return 0
end

-- A pipe or a terminal could hold the worker for ever.
local open, may_block = io.open, native.may_block

function io.open(path, mode)
  if may_block(path) then
    return nil, path .. ": not a regular file", 22
  end
  return open(path, mode)
end

function io.lines(path, ...)
  if path == nil or may_block(path) then
    error("io.lines needs a regular file", 2)
  end
  local file = open(path)
  if not file then
    error(path .. ": cannot be read", 2)
  end
  return file:lines(...)
end

io.read, io.input, io.stdin = nil, nil, nil

-- So could the standard streams if nobody reads them. They are written through the queues of the node.
local stdout, stderr, output = io.stdout, io.stderr, io.output
local file_methods = getmetatable(stdout).__index
local raw_write = file_methods.write

function file_methods.write(file, ...)
  if file ~= stdout and file ~= stderr then
    return raw_write(file, ...)
  end
  native.write(file == stderr, concat({ ... }, "", 1, select("#", ...)))
  return file
end

function io.write(...)
  return output():write(...)
end

function io.output(file)
  file = file == "/dev/stdout" and stdout or file == "/dev/stderr" and stderr or file
  if type(file) == "string" and file ~= "/dev/null" and may_block(file) then
    error(file .. ": not a regular file", 2)
  end
  return output(file)
end

-- There is no compiler, see `limits.rs`. Libraries ask for it to choose between two ways.
local function nothing() end
jit = {
  version = "LuaJIT 2.1.0", version_num = 20100, os = "Linux", arch = native.arch,
  on = nothing, off = nothing, flush = nothing,
  status = function()
    return false
  end,
}
package.loaded.jit = jit
