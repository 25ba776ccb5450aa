-- The module kong.tools.ip.
local _, native = ...
local family = native.family
local find, match, sub, gsub = string.find, string.match, string.sub, string.gsub
local lower, format = string.lower, string.format
local type, tonumber = type, tonumber

local M = {}

local function is_address(text, kind)
  if type(text) ~= "string" then
    return false
  end
  local own = family(text)
  return own ~= nil and (kind == nil or own == kind)
end

local function is_network(text, kind)
  if type(text) ~= "string" then
    return false
  end
  local address, prefix = match(text, "^(.+)/(%d+)$")
  local own = address and family(address)
  return own ~= nil and (kind == nil or own == kind) and tonumber(prefix) <= (own == 4 and 32 or 128)
end

for suffix, kind in pairs({ v4 = 4, v6 = 6, [""] = false }) do
  kind = kind or nil
  local underscored = suffix == "" and "" or "_" .. suffix
  M["is_valid_ip" .. suffix] = function(text)
    return is_address(text, kind)
  end
  M["is_valid_cidr" .. underscored] = function(text)
    return is_network(text, kind)
  end
  M["is_valid_ip_or_cidr" .. underscored] = function(text)
    return is_address(text, kind) or is_network(text, kind)
  end
end

-- By its look only: "ipv6" may still be invalid.
function M.hostname_type(name)
  local rest, colons = gsub(name, ":", "")
  if colons > 1 then
    return "ipv6"
  end
  return match(rest, "^[%d.]+$") and "ipv4" or "name"
end

local function read_port(text)
  if text == nil or text == "" then
    return nil
  end
  local port = tonumber(text)
  if port > 65535 then
    return nil, "invalid port number"
  end
  return port
end

-- Address and port, or nil and an error.
function M.normalize_ipv4(text)
  local a, b, c, d, port = match(text, "^(%d%d?%d?)%.(%d%d?%d?)%.(%d%d?%d?)%.(%d%d?%d?):?(%d*)$")
  if not a or sub(text, -1) == ":" or math.max(a, b, c, d) > 255 then
    return nil, "invalid ipv4 address: " .. text
  end
  local number, err = read_port(port)
  if err then
    return nil, err
  end
  return format("%d.%d.%d.%d", a, b, c, d), number
end

function M.normalize_ipv6(text)
  local address, port = match(text, "^%[(.+)%]:?(%d*)$")
  address = address or text
  if family(address) ~= 6 then
    return nil, "invalid ipv6 address: " .. text
  end
  local number, err = read_port(port)
  if err then
    return nil, err
  end
  -- All eight groups with four digits.
  local before, after = match(address, "^(.-)::(.*)$")
  local groups, tail = {}, {}
  for group in (before or address):gmatch("%x+") do
    groups[#groups + 1] = group
  end
  for group in (after or ""):gmatch("%x+") do
    tail[#tail + 1] = group
  end
  for _ = 1, 8 - #groups - #tail do
    groups[#groups + 1] = "0"
  end
  for _, group in ipairs(tail) do
    groups[#groups + 1] = group
  end
  for i, group in ipairs(groups) do
    groups[i] = ("0"):rep(4 - #group) .. lower(group)
  end
  return table.concat(groups, ":"), number
end

function M.check_hostname(text)
  local name, port = match(text, "^(.-):(%d+)$")
  name = name or text
  local number, err = read_port(port)
  if err then
    return nil, err
  end
  local valid = find(name, "^[%w._-]+$") and not find(name, "^%.") and not find(name, "..", 1, true)
  if not valid or find(name .. ".", "-.", 1, true) then
    return nil, "invalid hostname: " .. text
  end
  return name, number
end

local NORMALIZE = { ipv4 = M.normalize_ipv4, ipv6 = M.normalize_ipv6, name = M.check_hostname }

function M.normalize_ip(text)
  local kind = M.hostname_type(text)
  local host, port = NORMALIZE[kind](text)
  if not host then
    return nil, port
  end
  return { type = kind, host = host, port = port }
end

-- For a URL. Nil and an error are passed through.
function M.format_host(host, port)
  if host == nil then
    return nil, port
  elseif type(host) == "table" then
    host, port = host.host, host.port or port
  elseif type(host) ~= "string" then
    return nil, "cannot format type '" .. type(host) .. "'"
  end
  if M.hostname_type(host) == "ipv6" and not find(host, "[", 1, true) then
    host = "[" .. M.normalize_ipv6(host) .. "]"
  end
  return host .. (port and ":" .. port or "")
end

return M
