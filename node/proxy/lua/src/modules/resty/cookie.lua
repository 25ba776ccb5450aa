-- The module resty.cookie.
local M = {}
local mt = { __index = M }

local function parse(text)
  local cookies = {}
  for part in text:gmatch("[^;]+") do
    local name, value = part:match("^%s*([^=%s]+)%s*=%s*(.-)%s*$")
    if name then
      cookies[name] = value:match('^"(.*)"$') or value
    end
  end
  return cookies
end

function M.new()
  return setmetatable({ text = ngx.var.http_cookie }, mt)
end

function M:get_all()
  if not self.text then
    return nil, "no cookie found in the current request"
  end
  self.cookies = self.cookies or parse(self.text)
  return self.cookies
end

function M:get(name)
  local cookies, err = self:get_all()
  if not cookies then
    return nil, err
  end
  return cookies[name]
end

local ATTRIBUTES = {
  { "expires", "Expires" }, { "max_age", "Max-Age" }, { "domain", "Domain" }, { "path", "Path" },
  { "samesite", "SameSite" }, { "extension" },
}

local function format_cookie(cookie)
  if not cookie.key or not cookie.value then
    return nil, "missing key or value"
  end
  local parts = { cookie.key .. "=" .. cookie.value }
  for _, attribute in ipairs(ATTRIBUTES) do
    local value = cookie[attribute[1]]
    if value then
      parts[#parts + 1] = attribute[2] and attribute[2] .. "=" .. value or value
    end
  end
  if cookie.secure then
    parts[#parts + 1] = "Secure"
  end
  if cookie.httponly then
    parts[#parts + 1] = "HttpOnly"
  end
  return table.concat(parts, "; ")
end

function M:set(cookie)
  local text, err = format_cookie(cookie)
  if not text then
    return nil, err
  end
  local known = ngx.header["Set-Cookie"]
  local all = type(known) == "table" and known or { known }
  for _, other in ipairs(all) do
    if other == text then
      return true
    end
  end
  all[#all + 1] = text
  ngx.header["Set-Cookie"] = all
  return true
end

return M
