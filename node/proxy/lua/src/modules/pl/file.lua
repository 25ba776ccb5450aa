-- The module pl.file.
local functions, path = require "pl.utils", require "pl.path"

local M = { read = functions.readfile, write = functions.writefile, delete = os.remove, move = os.rename }

function M.copy(from, to)
  local text, err = functions.readfile(from)
  if not text then
    return false, err
  end
  return functions.writefile(to, text)
end

M.modified_time = path.getmtime

return M
