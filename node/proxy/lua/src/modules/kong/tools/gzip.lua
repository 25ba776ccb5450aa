-- The module kong.tools.gzip.
local _, native = ...

return { deflate_gzip = native.deflate, inflate_gzip = native.inflate }
