-- The module resty.lock: a lock for all workers, held in a shared dictionary.
local _, native = ...
local acquire, sleep, min = native.acquire, ngx.sleep, math.min

local M = {}
local mt = { __index = M }

function M.new(_, name, options)
  local dictionary = ngx.shared[name]
  if not dictionary then
    return nil, "dictionary not found"
  end
  options = options or {}
  return setmetatable({
    dictionary = dictionary,
    exptime = options.exptime or 30,
    timeout = min(options.timeout or 5, options.exptime or 30),
    step = options.step or 0.001,
    ratio = options.ratio or 2,
    max_step = options.max_step or 0.5,
  }, mt)
end

-- Returns the seconds it took.
function M:lock(key)
  if not key then
    return nil, "nil key"
  elseif self.held then
    return nil, "locked"
  end
  local step, waited = self.step, 0
  while true do
    local held, err = acquire(self.dictionary, key, self.exptime)
    if held then
      self.held = held
      return waited
    elseif err ~= "exists" then
      return nil, err
    elseif waited >= self.timeout then
      return nil, "timeout"
    end
    step = min(step, self.timeout - waited)
    sleep(step)
    waited = waited + step
    step = min(step * self.ratio, self.max_step)
  end
end

function M:unlock()
  local held = self.held
  if not held then
    return nil, "unlocked"
  end
  self.held = nil
  held:release()
  return 1
end

function M:expire(seconds)
  if not self.held then
    return nil, "unlocked"
  elseif not self.held:renew(seconds or self.exptime) then
    return nil, "not found"
  end
  return true
end

return M
