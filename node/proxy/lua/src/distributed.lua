-- Makes `require` for one version of a plugin. Its modules have global variables of their own, so that another
-- version can run on the same worker.
local compile, ended_runs = ...
local shared, error = require, error
local loading, loaded, others = {}, {}, {}

local environment = {}
for name, value in pairs(_G) do
  environment[name] = value
end
environment._G = setmetatable(environment, { __index = _G })

-- Code that the plugin compiles sees its global variables.
local load = load
function environment.load(chunk, name, mode, own)
  return load(chunk, name, mode, own or environment)
end
function environment.loadstring(text, name)
  return load(text, name, "t", environment)
end

function environment.require(name)
  if others[name] then
    return shared(name)
  end
  local module = loaded[name]
  if module ~= nil then
    return module
  elseif loading[name] == ended_runs() then
    error("loop or previous error loading module '" .. name .. "'", 2)
  end
  local chunk = compile(name, environment)
  if not chunk then
    others[name] = true
    return shared(name)
  end
  -- The mark holds until the time limit ends a script, which may have happened within a sound module.
  loading[name] = ended_runs()
  module = chunk(name)
  if module == nil then
    -- Older libraries register themselves with `module` instead of returning a value.
    module = package.loaded[name] or true
    package.loaded[name] = nil
  end
  loaded[name] = module
  return module
end

return environment.require
