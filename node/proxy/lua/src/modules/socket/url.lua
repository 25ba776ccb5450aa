-- The module socket.url (RFC 3986).
local format, byte, gsub = string.format, string.byte, string.gsub

local M = { _VERSION = "URL 1.0.3" }

function M.escape(text)
  return (gsub(text, "[^A-Za-z0-9_]", function(char)
    return format("%%%02x", byte(char))
  end))
end

function M.unescape(text)
  return (gsub(text, "%%(%x%x)", function(hex)
    return string.char(tonumber(hex, 16))
  end))
end

-- Takes the part that a pattern captures off the text.
local function take(text, pattern, parsed, name)
  return (gsub(text, pattern, function(part)
    parsed[name] = part
    return ""
  end, 1))
end

-- A table with the parts that there are, and those of `default`.
function M.parse(url, default)
  local parsed = {}
  for name, value in pairs(default or {}) do
    parsed[name] = value
  end
  if not url or url == "" then
    return nil, "invalid url"
  end
  url = take(url, "#(.*)$", parsed, "fragment")
  url = take(url, "^([%w][%w+.-]*):", parsed, "scheme")
  url = take(url, "^//([^/?]*)", parsed, "authority")
  url = take(url, "%?(.*)$", parsed, "query")
  url = take(url, ";(.*)$", parsed, "params")
  if url ~= "" then
    parsed.path = url
  end
  local authority = parsed.authority
  if not authority then
    return parsed
  end
  authority = take(authority, "^([^@]*)@", parsed, "userinfo")
  authority = take(authority, ":([^:%]]*)$", parsed, "port")
  if authority ~= "" then
    parsed.host = authority:match("^%[(.+)%]$") or authority
  end
  if parsed.userinfo then
    local user = take(parsed.userinfo, ":([^:]*)$", parsed, "password")
    parsed.user = user
  end
  return parsed
end

function M.build(parsed)
  local url = parsed.path or ""
  if parsed.params then
    url = url .. ";" .. parsed.params
  end
  if parsed.query then
    url = url .. "?" .. parsed.query
  end
  local authority = parsed.authority
  if parsed.host then
    authority = parsed.host:find(":", 1, true) and "[" .. parsed.host .. "]" or parsed.host
    if parsed.port then
      authority = authority .. ":" .. parsed.port
    end
    local password = parsed.password and ":" .. parsed.password or ""
    local user = parsed.userinfo or parsed.user and parsed.user .. password
    authority = user and user .. "@" .. authority or authority
  end
  if authority then
    url = "//" .. authority .. url
  end
  if parsed.scheme then
    url = parsed.scheme .. ":" .. url
  end
  if parsed.fragment then
    url = url .. "#" .. parsed.fragment
  end
  return url
end

local function remove_dots(path)
  local parts, trailing = {}, path:match("/%.?%.?$") ~= nil
  for part in path:gmatch("[^/]+") do
    if part == ".." then
      parts[#parts] = nil
    elseif part ~= "." then
      parts[#parts + 1] = part
    end
  end
  return "/" .. table.concat(parts, "/") .. (trailing and #parts > 0 and "/" or "")
end

-- `relative` as seen from the page `base`.
function M.absolute(base, relative)
  local from = type(base) == "table" and base or M.parse(base)
  local to = M.parse(relative)
  if not to then
    return type(base) == "table" and M.build(base) or base
  elseif to.scheme then
    return relative
  end
  to.scheme = from.scheme
  if to.authority then
    return M.build(to)
  end
  to.authority, to.host, to.port, to.userinfo = from.authority, from.host, from.port, from.userinfo
  if not to.path then
    to.path, to.params = from.path, to.params or from.params
    to.query = to.query or from.query
  elseif to.path:sub(1, 1) ~= "/" then
    to.path = remove_dots((from.path or "/"):gsub("[^/]*$", "") .. to.path)
  end
  return M.build(to)
end

function M.parse_path(path)
  local parts = {}
  for part in (path or ""):gmatch("[^/]+") do
    parts[#parts + 1] = M.unescape(part)
  end
  parts.is_absolute = (path or ""):sub(1, 1) == "/" and 1 or nil
  parts.is_directory = (path or ""):sub(-1) == "/" and 1 or nil
  return parts
end

function M.build_path(parts, plain)
  local escaped = {}
  for i, part in ipairs(parts) do
    escaped[i] = plain and part or M.escape(part)
  end
  return (parts.is_absolute and "/" or "") .. table.concat(escaped, "/") .. (parts.is_directory and "/" or "")
end

return M
