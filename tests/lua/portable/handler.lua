-- For `./ci install-test --arm64`. Uses what differs between architectures: PCRE2, a hot loop, and unwinding.
local Portable = { PRIORITY = 1000, VERSION = "1.0.0" }

function Portable.access()
  local word = ngx.re.match(kong.request.get_path(), "[a-z]+", "jo")[0]
  local sum = 0
  for n = 1, 1000 do
    sum = sum + n
  end
  local decoded = pcall(require("cjson").decode, "{")
  kong.service.request.set_header("X-Portable", word .. " " .. sum .. " " .. tostring(decoded))
end

return Portable
