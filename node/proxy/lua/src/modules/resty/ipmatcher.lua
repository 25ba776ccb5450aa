-- The module resty.ipmatcher.
local _, native = ...

local M = {}

local function build(entries, values)
  local networks, invalid = native.networks(entries, values)
  if not networks then
    return nil, "invalid ip address: " .. invalid
  end
  return networks
end

function M.new(entries)
  return build(entries)
end

function M.new_with_value(entries)
  local networks, values = {}, {}
  for network, value in pairs(entries) do
    networks[#networks + 1], values[#networks + 1] = network, value
  end
  return build(networks, values)
end

function M.parse_ipv4(text)
  return native.family(text) == 4
end

function M.parse_ipv6(text)
  return native.family(text) == 6
end

return M
