-- The module resty.mlcache: a cache of the worker over a shared dictionary over a callback.
-- A change by one worker holds in all of them at once, so `update` has nothing to do.
local lrucache = require "resty.lrucache"
local locks = require "resty.lock"
local cjson = require "cjson.safe"

local M = { _VERSION = "2.7.0" }
local mt = { __index = M }

-- What stands for nil in the cache of the worker.
local ABSENT = {}

-- Follows the key in the mark of a running callback, here and in `database/caches.rs`.
local LOADING = "\0loading"

function M.new(name, shm, options)
  if type(name) ~= "string" then
    error("name must be a string", 2)
  end
  local dictionary = ngx.shared[shm]
  if not dictionary then
    return nil, "no such lua_shared_dict: " .. tostring(shm)
  end
  options = options or {}
  return setmetatable({
    name = name,
    dictionary = dictionary,
    locks = options.shm_locks or shm,
    lru = options.lru or lrucache.new(options.lru_size or 100),
    ttl = options.ttl or 30,
    neg_ttl = options.neg_ttl or 5,
    resurrect_ttl = options.resurrect_ttl,
    l1_serializer = options.l1_serializer,
    lock_options = options.resty_lock_opts,
    generation_key = "generation:" .. name,
  }, mt)
end

local function pack(value)
  local kind = type(value)
  if kind == "nil" then
    return "z"
  elseif kind == "string" then
    return "s" .. value
  end
  local text, err = cjson.encode(value)
  return text and "j" .. text, err
end

local function unpack_value(text)
  local kind, rest = text:sub(1, 1), text:sub(2)
  if kind == "s" then
    return rest
  elseif kind == "j" then
    return cjson.decode(rest)
  end
end

function M:generation()
  return self.dictionary:get(self.generation_key) or 0
end

-- Keeps a value in the worker, and returns it in the form that the serializer gives it.
function M:remember(key, value, ttl, generation, options)
  local serialize = options and options.l1_serializer or self.l1_serializer
  if value ~= nil and serialize then
    local ok, result, err = pcall(serialize, value)
    if not ok or err then
      return nil, "l1_serializer threw an error: " .. tostring(err or result)
    end
    value = result
  end
  self.lru:set(key, value == nil and ABSENT or value, ttl > 0 and ttl or nil, generation)
  return value
end

function M:find(key, generation, options)
  local value, _, of = self.lru:get(key)
  if value ~= nil and of == generation then
    if value == ABSENT then
      value = nil
    end
    return true, value, nil, 1
  end
  local text = self.dictionary:get(self.name .. ":" .. key)
  -- It may have expired since, or another worker removed it. It must not be kept for ever then.
  local ttl = text and self.dictionary:ttl(self.name .. ":" .. key)
  if ttl and ttl >= 0 then
    local kept, err = self:remember(key, unpack_value(text), ttl, generation, options)
    return true, kept, err, 2
  end
  return false
end

local function call(callback, ...)
  local ok, value, err, ttl = pcall(callback, ...)
  if not ok then
    return nil, "callback threw an error: " .. tostring(value)
  end
  return value, err, ttl
end

-- Value, error, and the level that had it: 1 worker, 2 dictionary, 3 callback, 4 an expired value.
function M:get(key, options, callback, ...)
  if type(key) ~= "string" then
    error("key must be a string", 2)
  end
  options = options or {}
  local generation = self:generation()
  local found, value, err, level = self:find(key, generation, options)
  if found or not callback then
    return value, err, level
  end
  local lock = locks:new(self.locks, self.lock_options)
  local waited
  waited, err = lock:lock("lock:" .. self.name .. ":" .. key)
  -- A request that was ended during its callback leaves the lock behind. Whoever has waited in vain loads, too.
  if not waited and err ~= "timeout" then
    return nil, "could not acquire callback lock: " .. err
  end
  found, value, err, level = self:find(key, generation, options)
  if found then
    lock:unlock()
    return value, err, level
  end
  local loading, own_ttl = self:begin_load(key)
  value, err, own_ttl = call(callback, ...)
  if err ~= nil then
    self.dictionary:delete(self:loading_key(key))
    local old = self.dictionary:get_stale(self.name .. ":" .. key)
    local resurrect = options.resurrect_ttl or self.resurrect_ttl
    if old and resurrect then
      self.dictionary:set(self.name .. ":" .. key, old, resurrect)
      lock:unlock()
      return self:remember(key, unpack_value(old), resurrect, generation, options), nil, 4
    end
    lock:unlock()
    return nil, err
  end
  local ttl = own_ttl or value == nil and (options.neg_ttl or self.neg_ttl) or options.ttl or self.ttl
  if ttl >= 0 then
    self:store(key, value, ttl)
    if self:is_loading(key, loading) then
      value, err = self:remember(key, value, ttl, generation, options)
    else
      -- It was deleted while the callback read it, so the value may be the old one. Other workers may have
      -- remembered it since `store`.
      self:delete(key)
    end
  end
  self.dictionary:delete(self:loading_key(key))
  lock:unlock()
  return value, err, 3
end

-- The mark of a running callback. Whoever deletes the key deletes it too.
function M:loading_key(key)
  return self.name .. ":" .. key .. LOADING
end

local loads = 0
function M:begin_load(key)
  loads = loads + 1
  local mark = ngx.worker.id() .. ":" .. loads
  self.dictionary:set(self:loading_key(key), mark)
  return mark
end

function M:is_loading(key, mark)
  return self.dictionary:get(self:loading_key(key)) == mark
end

function M:store(key, value, ttl)
  local text, err = pack(value)
  if not text then
    return nil, "could not encode value: " .. err
  end
  return self.dictionary:set(self.name .. ":" .. key, text, ttl)
end

-- Seconds left, error, value. Nil if there is none.
function M:peek(key)
  local text = self.dictionary:get(self.name .. ":" .. key)
  if text then
    return self.dictionary:ttl(self.name .. ":" .. key), nil, unpack_value(text)
  end
end

function M:set(key, options, value)
  options = options or {}
  local ttl = value == nil and (options.neg_ttl or self.neg_ttl) or options.ttl or self.ttl
  local ok, err = self:store(key, value, ttl)
  if not ok then
    return nil, err
  end
  self.dictionary:incr(self.generation_key, 1, 0)
  return true
end

function M:delete(key)
  self.dictionary:delete(self:loading_key(key))
  self.dictionary:delete(self.name .. ":" .. key)
  self.dictionary:incr(self.generation_key, 1, 0)
  return true
end

-- Other caches may live in the same dictionary, so only own keys go.
function M:purge()
  local prefix = self.name .. ":"
  for _, key in ipairs(self.dictionary:get_keys(0)) do
    if key:sub(1, #prefix) == prefix then
      self.dictionary:delete(key)
    end
  end
  self.lru:flush_all()
  self.dictionary:incr(self.generation_key, 1, 0)
  return true
end

function M:update()
  return true
end

return M
