-- Modules that Kong 3.9 does not have any more. Plugins for older versions need them.
local name = ...

local modules = {}

-- Handlers extend the base plugin. They do not inherit its empty functions, because they run in the phases for
-- which they have one. See `construct` in `installed/handler.rs`.
modules["kong.plugins.base_plugin"] = function()
  local base = {}
  function base.new(handler, own_name)
    handler._name = own_name
  end
  for phase in ("init_worker certificate rewrite access response header_filter body_filter log preread"):gmatch("%S+") do
    base[phase] = function() end
  end
  function base.extend(parent)
    local handler = { super = parent, extend = base.extend, extends_base_plugin = true }
    return parent == base and handler or setmetatable(handler, { __index = parent })
  end
  return base
end

modules["kong.plugins.log-serializers.basic"] = function()
  return {
    serialize = function()
      return kong.log.serialize()
    end,
  }
end

modules["kong.singletons"] = function()
  return setmetatable({}, {
    __index = function(_, part)
      return kong[part]
    end,
  })
end

-- Kong 3.0 to 3.2: `new` has a name as its first argument.
modules["kong.tools.batch_queue"] = function()
  local queues, count = require "kong.tools.queue", 0
  local function new(process, options)
    options, count = options or {}, count + 1
    local conf = {
      name = "batch queue " .. count, max_batch_size = options.batch_max_size,
      max_coalescing_delay = options.flush_timeout,
    }
    local function handle(_, entries)
      return process(entries)
    end
    return {
      add = function(_, entry)
        return queues.enqueue(conf, handle, nil, entry)
      end,
    }
  end
  return {
    new = function(first, ...)
      if type(first) == "string" then
        return new(...)
      end
      return new(first, ...)
    end,
  }
end

return modules[name]()
