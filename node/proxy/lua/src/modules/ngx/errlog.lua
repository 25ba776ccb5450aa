-- The module ngx.errlog.
local M = {}

function M.raw_log(level, message)
  if type(level) ~= "number" or type(message) ~= "string" then
    error("bad argument to 'raw_log' (a level and a text expected)", 2)
  end
  ngx.log(level, message)
end

-- The level is a setting of the gateway. Scripts ask for it to save work.
function M.get_sys_filter_level()
  return ngx.NOTICE
end

return M
