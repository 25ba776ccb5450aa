-- The small parts of the PDK: what a plugin can know of the node and of itself.
local kong, native = ...
local type, error, setmetatable = type, error, setmetatable

kong.version = native.version
kong.version_num = 3009001
kong.pdk_major_version = 2
kong.pdk_version = "2.0.0"
kong.default_workspace = "00000000-0000-0000-0000-000000000000"

local function read_only(values, name)
  return setmetatable({}, {
    __index = values,
    __newindex = function()
      error(name .. " is read-only", 2)
    end,
  })
end
kong.configuration = read_only(native.settings, "kong.configuration")

kong.ctx = setmetatable({}, {
  __index = function(_, name)
    if name == "plugin" then
      return native.plugin_context()
    elseif name == "shared" then
      return native.shared_context()
    end
  end,
  __newindex = function(_, name)
    error("kong.ctx." .. tostring(name) .. " cannot be replaced", 2)
  end,
})

kong.plugin = { get_id = native.plugin_id }

local UNITS = { b = 1, k = 1024, m = 1024 * 1024, g = 1024 * 1024 * 1024 }

kong.node = {
  get_id = function()
    return native.node_id
  end,
  get_hostname = function()
    return native.hostname
  end,
  get_memory_stats = function(unit, scale)
    local divisor = UNITS[(unit or "b"):sub(1, 1):lower()]
    if not divisor then
      error("invalid unit '" .. tostring(unit) .. "' (expected 'k/K', 'm/M', or 'g/G')", 2)
    end
    local function size(bytes)
      if divisor == 1 then
        return bytes
      end
      return ("%." .. (scale or 2) .. "f %siB"):format(bytes / divisor, unit:sub(1, 1):upper())
    end
    local used, pid = native.memory()
    local dictionaries = {}
    for name, dictionary in pairs(ngx.shared) do
      local capacity = dictionary:capacity()
      dictionaries[name] = {
        capacity = size(capacity), allocated_slabs = size(capacity - dictionary:free_space()),
      }
    end
    return { workers_lua_vms = { { pid = pid, http_allocated_gc = size(used) } }, lua_shared_dicts = dictionaries }
  end,
}
kong.cluster = { get_id = kong.node.get_id }

kong.nginx = {
  get_subsystem = function()
    return "http"
  end,
  get_tls1_version_str = function()
    return ngx.var.ssl_protocol
  end,
}

kong.table = {
  new = function()
    return {}
  end,
  clear = function(target)
    for key in pairs(target) do
      target[key] = nil
    end
  end,
  merge = function(first, second)
    local merged = {}
    for key, value in pairs(first or {}) do
      merged[key] = value
    end
    for key, value in pairs(second or {}) do
      merged[key] = value
    end
    return merged
  end,
}

-- References to secrets. The vault `env` is the environment of the node.
local vault = {}
kong.vault = vault

function vault.is_reference(reference)
  return type(reference) == "string" and reference:match("^{vault://.+}$") ~= nil
end

function vault.parse_reference(reference)
  if not vault.is_reference(reference) then
    return nil, "not a reference"
  end
  local name, path, query = reference:match("^{vault://([^/]+)/([^?]+)%??(.*)}$")
  if not name then
    return nil, "invalid reference"
  end
  -- Kong: a slash at the end names no key.
  local resource, key = path:match("^([^/]+)/?(.*)$")
  return {
    name = name, resource = resource or path, key = key ~= "" and key or nil, config = ngx.decode_args(query),
  }
end

function vault.get(reference)
  local parsed, err = vault.parse_reference(reference)
  if not parsed then
    return nil, err
  elseif parsed.name ~= "env" then
    return nil, "vault '" .. parsed.name .. "' cannot be read by scripts"
  elseif native.settings.vaults and native.settings.vaults[1] == "off" then
    return nil, "vault not found (env)"
  end
  local prefix = parsed.config.prefix or native.settings.vault_env_prefix or ""
  local variable = (prefix .. parsed.resource):gsub("-", "_"):upper()
  local value = os.getenv(variable)
  if value and parsed.key then
    local fields = require("cjson.safe").decode(value)
    value = type(fields) == "table" and fields[parsed.key] or nil
  end
  local is_scalar = type(value) == "string" or type(value) == "number" or type(value) == "boolean"
  if not is_scalar or not tostring(value):find("%S") then
    return nil, "could not get value from external vault (no value found for " .. variable .. ")"
  end
  return tostring(value)
end

-- Values are read anew for each call, so a second try would change nothing.
function vault.try(callback, options)
  return callback(options)
end

function vault.update(options)
  for name, reference in pairs(options["$refs"] or {}) do
    if type(reference) == "string" then
      -- Kong goes on with an empty text, which would be a secret that everybody knows.
      options[name] = assert(vault.get(reference))
    end
  end
  return options
end

function vault.flush() end
