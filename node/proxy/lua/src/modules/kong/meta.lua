-- The module kong.meta. Plugins compare the version of Kong that this gateway is compatible with.
local version = "3.9.1"

return {
  _NAME = "kong",
  _VERSION = version,
  _VERSION_TABLE = { major = 3, minor = 9, patch = 1 },
  _SERVER_TOKENS = "kong/" .. version,
  version = version,
}
