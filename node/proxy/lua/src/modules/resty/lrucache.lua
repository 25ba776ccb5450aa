-- The module resty.lrucache. Entries form a ring from the one used last to the one used first.
local now = ngx.now

local M = {}
local mt = { __index = M }

function M.new(size)
  if type(size) ~= "number" or size < 1 then
    return nil, "size too small"
  end
  local cache = setmetatable({ size = size }, mt)
  cache:flush_all()
  return cache
end

local function unlink(entry)
  entry.newer.older, entry.older.newer = entry.older, entry.newer
end

-- `ring` stands between the newest and the oldest entry.
local function link(ring, entry)
  entry.newer, entry.older = ring, ring.older
  ring.older.newer, ring.older = entry, entry
end

-- The value, or nil and an expired value, and its flags.
function M:get(key)
  local entry = self.entries[key]
  if not entry then
    return nil
  end
  unlink(entry)
  link(self.ring, entry)
  if entry.expires and entry.expires < now() then
    return nil, entry.value, entry.flags
  end
  return entry.value, nil, entry.flags
end

function M:set(key, value, ttl, flags)
  local entry = self.entries[key]
  if entry then
    unlink(entry)
  else
    if self.used >= self.size then
      local oldest = self.ring.newer
      unlink(oldest)
      self.entries[oldest.key] = nil
      self.used = self.used - 1
    end
    entry = { key = key }
    self.entries[key] = entry
    self.used = self.used + 1
  end
  entry.value, entry.flags = value, flags or 0
  entry.expires = ttl and now() + ttl or nil
  link(self.ring, entry)
end

function M:delete(key)
  local entry = self.entries[key]
  if entry then
    unlink(entry)
    self.entries[key] = nil
    self.used = self.used - 1
  end
end

function M:count()
  return self.used
end

function M:capacity()
  return self.size
end

function M:get_keys(max)
  local keys, entry = {}, self.ring.older
  while entry ~= self.ring and (not max or max == 0 or #keys < max) do
    keys[#keys + 1] = entry.key
    entry = entry.older
  end
  return keys
end

function M:flush_all()
  local ring = {}
  ring.newer, ring.older = ring, ring
  self.ring, self.entries, self.used = ring, {}, 0
end

return M
