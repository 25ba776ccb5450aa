-- The module resty.redis. Every command of Redis is a method with its name in lower case.
local tcp, null = ngx.socket.tcp, ngx.null
local type, tostring, tonumber, select, ipairs = type, tostring, tonumber, select, ipairs

-- Lists within lists. Redis itself answers with a handful.
local DEPTH_MAX = 32

local M = { _VERSION = "0.30", null = null }
local mt = { __index = M }

function M.new()
  -- Fields that are absent would be taken for commands.
  return setmetatable({ sock = tcp(), subscribed = false, pending = false }, mt)
end

function M:set_timeout(milliseconds)
  return self.sock:settimeout(milliseconds)
end

function M:set_timeouts(connect, send, read)
  return self.sock:settimeouts(connect, send, read)
end

function M:connect(host, port, options)
  if type(port) == "table" then
    options, port = port, nil
  end
  options = options or {}
  self.subscribed, self.pending = false, false
  local ok, err
  if port then
    ok, err = self.sock:connect(host, port, options)
  else
    ok, err = self.sock:connect(host, options)
  end
  if ok and options.ssl then
    ok, err = self.sock:sslhandshake(false, options.server_name, options.ssl_verify)
  end
  if not ok then
    return nil, err
  end
  return 1
end

function M:set_keepalive(...)
  if self.subscribed then
    return nil, "subscribed state"
  end
  return self.sock:setkeepalive(...)
end

function M:get_reused_times()
  return self.sock:getreusedtimes()
end

function M:close()
  return self.sock:close()
end

local function read(self, depth)
  local line, err = self.sock:receive("*l")
  if not line then
    if err == "timeout" and (depth > 0 or not self.subscribed) then
      -- The reply may still come, and would be taken for that of the next command.
      self.sock:close()
    end
    return nil, err
  end
  local kind, rest = line:sub(1, 1), line:sub(2)
  if kind == "$" then
    local length = tonumber(rest)
    if length < 0 then
      return null
    end
    local text
    text, err = self.sock:receive(length + 2)
    if not text then
      -- The rest would be taken for the reply of the next command.
      self.sock:close()
      return nil, err
    end
    return text:sub(1, length)
  elseif kind == "+" then
    return rest
  elseif kind == ":" then
    return tonumber(rest)
  elseif kind == "-" then
    return false, rest
  elseif kind ~= "*" then
    return nil, "unknown prefix: \"" .. kind .. "\""
  end
  local length = tonumber(rest)
  if length < 0 then
    return null
  elseif depth == DEPTH_MAX then
    return nil, "too many nested lists"
  end
  local list = {}
  for i = 1, length do
    local value
    value, err = read(self, depth + 1)
    if value == nil then
      return nil, err
    end
    list[i] = value == false and { false, err } or value
  end
  return list
end

local function request(name, ...)
  local parts = { "*" .. select("#", ...) + 1 .. "\r\n$" .. #name .. "\r\n" .. name .. "\r\n" }
  for i = 1, select("#", ...) do
    local argument = tostring((select(i, ...)))
    parts[i + 1] = { "$" .. #argument .. "\r\n", argument, "\r\n" }
  end
  return parts
end

local function command(self, name, ...)
  local text = request(name, ...)
  if self.pending then
    self.pending[#self.pending + 1] = text
    return
  end
  local sent, err = self.sock:send(text)
  if not sent then
    return nil, err
  end
  return read(self, 0)
end

setmetatable(M, {
  __index = function(_, name)
    if type(name) ~= "string" or name:find("[%c%s]") then
      return nil
    end
    local upper = name:upper()
    local function method(self, ...)
      if self.subscribed then
        return nil, "subscribed state"
      end
      return command(self, upper, ...)
    end
    M[name] = method
    return method
  end,
})

for _, name in ipairs({ "subscribe", "psubscribe", "unsubscribe", "punsubscribe" }) do
  M[name] = function(self, ...)
    local reply, err = command(self, name:upper(), ...)
    if type(reply) == "table" then
      -- The last element is how many subscriptions there are.
      self.subscribed = reply[3] ~= 0
    end
    return reply, err
  end
end

function M:read_reply()
  if not self.subscribed then
    return nil, "not subscribed"
  end
  return read(self, 0)
end

-- Fields and values in turn, or a table of them.
function M:hmset(key, ...)
  if select("#", ...) ~= 1 or type((...)) ~= "table" then
    return command(self, "HMSET", key, ...)
  end
  local arguments = {}
  for field, value in pairs((...)) do
    arguments[#arguments + 1] = field
    arguments[#arguments + 1] = value
  end
  return command(self, "HMSET", key, unpack(arguments))
end

function M.array_to_hash(_, list)
  local hash = {}
  for i = 1, #list, 2 do
    hash[list[i]] = list[i + 1]
  end
  return hash
end

function M:init_pipeline()
  self.pending = {}
end

function M:cancel_pipeline()
  self.pending = false
end

function M:commit_pipeline()
  local pending = self.pending
  if not pending then
    return nil, "no pipeline"
  end
  self.pending = false
  local sent, err = self.sock:send(pending)
  if not sent then
    return nil, err
  end
  local replies = {}
  for i = 1, #pending do
    local reply
    reply, err = read(self, 0)
    if reply == nil then
      if err == "timeout" then
        self:close()
      end
      return nil, err
    end
    replies[i] = reply == false and { false, err } or reply
  end
  return replies
end

-- All commands are known. Libraries announce those they use.
function M.add_commands() end

return M
