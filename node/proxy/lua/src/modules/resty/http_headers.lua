-- Headers that are found in any case, and with `_` for `-`.
local lower, gsub = string.lower, string.gsub

local M = {}

local function plain(name)
  return (gsub(lower(name), "_", "-"))
end

function M.new()
  -- From the plain form of a name to the one it was set with.
  local names = {}
  return setmetatable({}, {
    __index = function(headers, name)
      local known = type(name) == "string" and names[plain(name)]
      return known and rawget(headers, known) or nil
    end,
    __newindex = function(headers, name, value)
      if type(name) == "string" then
        local form = plain(name)
        names[form] = names[form] or name
        name = names[form]
      end
      rawset(headers, name, value)
    end,
  })
end

return M
