-- The module resty.openssl, which loads its parts when they are used.
return setmetatable({ _VERSION = "1.5.1" }, {
  __index = function(self, name)
    local ok, part = pcall(require, "resty.openssl." .. name)
    if ok then
      self[name] = part
      return part
    end
  end,
})
