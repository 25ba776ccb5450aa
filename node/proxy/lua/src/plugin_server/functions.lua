-- Finds the function that a plugin in another process calls by its name, such as "kong.request.get_path".
local cjson = require("cjson")

-- For what plugins in Lua reach as variables, or get as a table.
local OWN = {
  ["kong.ctx.shared.get"] = function(key)
    return kong.ctx.shared[key]
  end,
  ["kong.ctx.shared.set"] = function(key, value)
    kong.ctx.shared[key] = value
  end,
  ["kong.log"] = function(...)
    kong.log.notice(...)
  end,
  ["kong.log.serialize"] = function()
    return cjson.encode(kong.log.serialize())
  end,
  ["kong.nginx.get_ctx"] = function(key)
    return ngx.ctx[key]
  end,
  ["kong.nginx.get_var"] = function(name)
    return ngx.var[name]
  end,
  ["kong.nginx.req_start_time"] = function()
    return ngx.req.start_time()
  end,
  ["kong.nginx.set_ctx"] = function(key, value)
    ngx.ctx[key] = value
  end,
}

return function(name)
  if OWN[name] then
    return OWN[name]
  end
  local found = { kong = kong }
  for part in tostring(name):gmatch("[^.]+") do
    found = type(found) == "table" and found[part]
  end
  -- Kong: the plugin gets nil and goes on, although it may have relied on the call.
  if type(found) ~= "function" then
    error(("the plugin calls %q, which does not exist"):format(tostring(name)), 0)
  end
  return found
end
