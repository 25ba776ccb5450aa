-- cjson whose functions return nil and an error instead of raising it.
-- Kong: it writes more digits of numbers than cjson, and arrays with more holes.
local M = require("cjson")._safe()
M.encode_number_precision(16)
M.encode_sparse_array(nil, nil, 2 ^ 15)

return M
