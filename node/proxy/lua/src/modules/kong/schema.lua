-- The module kong.db.schema, as far as schemas of plugins use it: definitions that can be called with further
-- properties, as those of kong.db.schema.typedefs.
local definition = getmetatable(require("kong.db.schema.typedefs").tag)

return {
  define = function(properties)
    return setmetatable(properties, definition)
  end,
}
