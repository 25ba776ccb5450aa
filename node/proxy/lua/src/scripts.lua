-- Expressions in templates see values of the request beside what other scripts of the configuration see.
local base, header, capture = ...
local setmetatable, error, tostring, setfenv = setmetatable, error, tostring, setfenv

local function unchangeable(_, name)
  error("'" .. tostring(name) .. "' cannot be set in a template", 2)
end

local function view(read)
  return setmetatable({}, {
    __index = function(_, name)
      return read(name)
    end,
    __newindex = unchangeable,
    __metatable = false,
  })
end

local values = {
  headers = view(header),
  query_params = view(function(name)
    return kong.request.get_query()[name]
  end),
  uri_captures = view(capture),
}

local environment = setmetatable({}, {
  __index = function(_, name)
    if name == "shared" then
      return kong.ctx.shared
    end
    return values[name] or base[name]
  end,
  __newindex = unchangeable,
  __metatable = false,
})

return function(script)
  setfenv(script, environment)
  return function()
    return tostring(script() or "")
  end
end
