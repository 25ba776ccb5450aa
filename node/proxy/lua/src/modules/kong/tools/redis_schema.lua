-- The module kong.tools.redis.schema: the fields with which a plugin is told its Redis.
local typedefs = require "kong.db.schema.typedefs"

local function switch(default)
  return { type = "boolean", required = false, default = default }
end

return {
  config_schema = {
    type = "record",
    fields = {
      { host = typedefs.host },
      { port = typedefs.port({ default = 6379 }) },
      { timeout = typedefs.timeout({ default = 2000 }) },
      { username = { type = "string", referenceable = true } },
      { password = { type = "string", referenceable = true, encrypted = true, len_min = 0 } },
      { database = { type = "integer", default = 0 } },
      { ssl = switch(false) },
      { ssl_verify = switch(true) },
      { server_name = typedefs.sni({ required = false }) },
    },
  },
}
