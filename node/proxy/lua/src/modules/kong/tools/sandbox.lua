-- The module kong.tools.sandbox: compiles scripts that come from a configuration.
local _, compile = ...

local M = {}

-- A function, or an error. `env` of the options has further variables for the script.
function M.sandbox(text, options, _, env)
  local chunk = compile(text)
  env = env or type(options) == "table" and options.env
  if env then
    setfenv(chunk, setmetatable(env, { __index = getfenv(chunk) }))
  end
  return chunk
end

-- The function that a script returns, or false and an error.
function M.validate_function(...)
  local ok, chunk = pcall(M.sandbox, ...)
  if not ok then
    return false, "Error parsing function: " .. tostring(chunk)
  end
  local ran, result = pcall(chunk)
  if ran and type(result) ~= "function" then
    return false, "Bad return value from function, expected function type, got " .. type(result)
  end
  return ran and result, not ran and result or nil
end

function M.validate(...)
  local f, err = M.validate_function(...)
  if not f then
    return false, err
  end
  return true
end

-- Runs nothing.
function M.validate_safe(...)
  local ok, err = pcall(M.sandbox, ...)
  if not ok then
    return false, "Error parsing function: " .. tostring(err)
  end
  return true
end

function M.parse(...)
  return assert(M.validate_function(...))
end

return M
