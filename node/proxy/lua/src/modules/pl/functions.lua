-- The module pl.utils.
local M = { _VERSION = "1.13.1", dir_separator = "/", is_windows = false }

function M.pack(...)
  return { n = select("#", ...), ... }
end

function M.unpack(t, first, last)
  return unpack(t, first or 1, last or t.n or #t)
end

-- At a pattern, blanks if there is none. Empty parts at the end are left out.
function M.split(text, pattern, plain, max)
  pattern = pattern or "%s+"
  if pattern == "" then
    return { text }
  end
  local parts, from = {}, 1
  while #parts < (max or math.huge) - 1 do
    local first, last = text:find(pattern, from, plain)
    if not first or last < first then
      break
    end
    parts[#parts + 1] = text:sub(from, first - 1)
    from = last + 1
  end
  if from <= #text then
    parts[#parts + 1] = text:sub(from)
  end
  return parts
end

function M.splitv(...)
  return unpack(M.split(...))
end

function M.escape(text)
  return (text:gsub("[%-%.%+%[%]%(%)%$%^%%%?%*]", "%%%0"))
end

function M.choose(condition, yes, no)
  if condition then
    return yes
  end
  return no
end

function M.is_callable(value)
  local mt = getmetatable(value)
  return type(value) == "function" or type(mt) == "table" and mt.__call ~= nil
end

function M.is_type(value, kind)
  return type(value) == kind or type(kind) == "table" and getmetatable(value) == kind
end

function M.assert_arg(index, value, kind, test, message, level)
  if type(value) ~= kind then
    error(("argument %d expected a '%s' got a '%s'"):format(index, kind, type(value)), level or 2)
  elseif test and not test(value) then
    error(("argument %d: '%s' %s"):format(index, tostring(value), message or "is invalid"), level or 2)
  end
  return value
end

function M.assert_string(index, value)
  return M.assert_arg(index, value, "string", nil, nil, 3)
end

function M.bind1(f, first)
  return function(...)
    return f(first, ...)
  end
end

function M.bind2(f, second)
  return function(first, ...)
    return f(first, second, ...)
  end
end

function M.memoize(f)
  local results = {}
  return function(key)
    local result = results[key]
    if result == nil then
      result = f(key)
      results[key] = result
    end
    return result
  end
end

function M.raise(message)
  return nil, message
end

function M.readfile(path)
  local file, err = io.open(path, "rb")
  if not file then
    return nil, err
  end
  local text
  text, err = file:read("*a")
  file:close()
  return text, err
end

function M.readlines(path)
  local text, err = M.readfile(path)
  if not text then
    return nil, err
  end
  local lines = {}
  for line in text:gmatch("([^\n]*)\n?") do
    lines[#lines + 1] = line
  end
  -- The pattern also matches after the last line.
  lines[#lines] = nil
  return lines
end

function M.writefile(path, text)
  local file, err = io.open(path, "wb")
  if not file then
    return nil, err
  end
  local ok
  ok, err = file:write(text)
  file:close()
  return ok and true, err
end

return M
