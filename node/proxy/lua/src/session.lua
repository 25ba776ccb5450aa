-- The functions that work in TCP, TLS and UDP sessions. `current.session` is set while a script runs for one. What is
-- not known raises an error: a check that got nil instead could let the client in.
local kong, ngx = ...
local stop, error, type = ngx.stop, error, type
local current = { config = ngx.config }

local function in_sessions(owner, name, own)
  local of_requests = owner[name]
  owner[name] = function(...)
    if current.session then
      return own(current.session, ...)
    end
    return of_requests(...)
  end
end

local function unknown(_, name)
  error(tostring(name) .. " is not known in this TCP, TLS or UDP session", 2)
end

local function exit(session, status, body)
  if session.entry then
    error("the session has ended already", 2)
  elseif type(status) ~= "number" then
    error("code must be a number", 2)
  end
  if not session.status then
    session.status = status
    session.body = type(body) == "table" and require("cjson").encode(body) or body
  end
  stop()
end

in_sessions(ngx, "exit", exit)
in_sessions(kong.response, "exit", exit)
in_sessions(kong.nginx, "get_subsystem", function() return "stream" end)
in_sessions(kong.log, "serialize", function(session) return session.entry or unknown(nil, "the log entry") end)
in_sessions(getmetatable(ngx.var), "__index", function(session, _, name)
  return tostring(session.variables[name] or unknown(nil, name))
end)
for _, name in ipairs({ "get_ip", "get_forwarded_ip" }) do
  in_sessions(kong.client, name, function(session) return session.variables.remote_addr end)
end
for _, kind in ipairs({ "route", "service" }) do
  in_sessions(kong.router, "get_" .. kind, function(session)
    return session[kind] and setmetatable(session[kind], {
      __index = function(_, name) return name ~= "name" and unknown(nil, name) or nil end,
    })
  end)
end

return current
