-- The module kong.tools.cjson.
local cjson = require("cjson.safe").new()
cjson.decode_array_with_array_mt(true)
cjson.encode_sparse_array(nil, nil, 2 ^ 15)
cjson.encode_number_precision(16)

return {
  array_mt = cjson.array_mt,
  encode = cjson.encode,
  decode_with_array_mt = cjson.decode,
}
