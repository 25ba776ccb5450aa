-- The module kong.tools.module.
local M = {}

-- False and the message if there is no such module; any other error is raised.
function M.load_module_if_exists(name)
  local ok, result = pcall(require, name)
  if ok then
    return true, result
  elseif type(result) == "string" and result:find("module '" .. name .. "' not found", 1, true) then
    return false, result
  end
  error("error loading module '" .. name .. "':\n" .. tostring(result), 2)
end

return M
