-- The module pl.tablex. Functions are given as functions, not as texts.
local type, pairs, ipairs, getmetatable, setmetatable = type, pairs, ipairs, getmetatable, setmetatable

local M = {}

function M.size(t)
  local count = 0
  for _ in pairs(t) do
    count = count + 1
  end
  return count
end

function M.copy(t)
  return M.update({}, t)
end

function M.update(t, other)
  for key, value in pairs(other) do
    t[key] = value
  end
  return t
end

function M.deepcopy(value, copies)
  if type(value) ~= "table" then
    return value
  end
  copies = copies or {}
  if copies[value] then
    return copies[value]
  end
  local copy = {}
  copies[value] = copy
  for key, item in pairs(value) do
    copy[M.deepcopy(key, copies)] = M.deepcopy(item, copies)
  end
  return setmetatable(copy, getmetatable(value))
end

function M.deepcompare(a, b, ignore_mt, epsilon)
  if type(a) ~= type(b) then
    return false
  elseif type(a) ~= "table" then
    return a == b or type(a) == "number" and epsilon ~= nil and math.abs(a - b) < epsilon
  end
  local mt = getmetatable(a)
  if not ignore_mt and mt and mt.__eq then
    return a == b
  end
  for key, value in pairs(a) do
    if b[key] == nil or not M.deepcompare(value, b[key], ignore_mt, epsilon) then
      return false
    end
  end
  for key in pairs(b) do
    if a[key] == nil then
      return false
    end
  end
  return true
end

function M.compare(a, b, equal)
  if #a ~= #b then
    return false
  end
  for i, value in ipairs(a) do
    local same = value == b[i]
    if equal then
      same = equal(value, b[i])
    end
    if not same then
      return false
    end
  end
  return true
end

function M.compare_no_order(a, b)
  return #a == #b and M.deepcompare(M.count_map(a), M.count_map(b))
end

function M.count_map(t)
  local counts = {}
  for _, value in ipairs(t) do
    counts[value] = (counts[value] or 0) + 1
  end
  return counts
end

function M.keys(t)
  local keys = {}
  for key in pairs(t) do
    keys[#keys + 1] = key
  end
  return keys
end

function M.values(t)
  local values = {}
  for _, value in pairs(t) do
    values[#values + 1] = value
  end
  return values
end

function M.map(f, t, ...)
  local mapped = {}
  for key, value in pairs(t) do
    mapped[key] = f(value, ...)
  end
  return mapped
end

function M.imap(f, t, ...)
  local mapped = {}
  for _, value in ipairs(t) do
    local result = f(value, ...)
    if result ~= nil then
      mapped[#mapped + 1] = result
    end
  end
  return mapped
end

-- `f` gets key and value, and returns a value, or a value and its key.
function M.pairmap(f, t, ...)
  local mapped = {}
  for key, value in pairs(t) do
    local new_value, new_key = f(key, value, ...)
    mapped[new_key == nil and #mapped + 1 or new_key] = new_value
  end
  return mapped
end

function M.transform(f, t, ...)
  for key, value in pairs(t) do
    t[key] = f(value, ...)
  end
end

function M.foreach(t, f, ...)
  for key, value in pairs(t) do
    f(value, key, ...)
  end
end

function M.foreachi(t, f, ...)
  for i, value in ipairs(t) do
    f(value, i, ...)
  end
end

function M.reduce(f, t, start)
  local from = 1
  if start == nil then
    start, from = t[1], 2
  end
  for i = from, #t do
    start = f(start, t[i])
  end
  return start
end

function M.filter(t, test, ...)
  local kept = {}
  for _, value in ipairs(t) do
    if test(value, ...) then
      kept[#kept + 1] = value
    end
  end
  return kept
end

function M.find(t, wanted, from)
  for i = from or 1, #t do
    if t[i] == wanted then
      return i
    end
  end
end

function M.find_if(t, test, ...)
  for key, value in pairs(t) do
    local result = test(value, ...)
    if result then
      return key, result
    end
  end
end

-- The keys on the way to a value, joined by dots.
function M.search(t, wanted)
  for key, value in pairs(t) do
    if value == wanted then
      return tostring(key)
    end
  end
end

-- The keys that both have, or all of them.
function M.merge(a, b, all)
  local merged = {}
  for key, value in pairs(a) do
    if all or b[key] ~= nil then
      merged[key] = value
    end
  end
  for key, value in pairs(b) do
    if all or a[key] ~= nil then
      merged[key] = value
    end
  end
  return merged
end

function M.union(a, b)
  return M.merge(a, b, true)
end

function M.intersection(a, b)
  return M.merge(a, b, false)
end

-- The keys that only `a` has, or with `symmetric` only one of them.
function M.difference(a, b, symmetric)
  local rest = {}
  for key, value in pairs(a) do
    if b[key] == nil then
      rest[key] = value
    end
  end
  if symmetric then
    for key, value in pairs(b) do
      if a[key] == nil then
        rest[key] = value
      end
    end
  end
  return rest
end

function M.makeset(t)
  local set = {}
  for _, value in ipairs(t) do
    set[value] = true
  end
  return set
end

function M.index_map(t)
  local map = {}
  for i, value in ipairs(t) do
    map[value] = i
  end
  return map
end

function M.index_by(t, keys)
  local values = {}
  for _, key in ipairs(keys) do
    values[#values + 1] = t[key]
  end
  return values
end

function M.sub(t, first, last)
  last = last or #t
  if last < 0 then
    last = #t + last + 1
  end
  local part = {}
  for i = first or 1, last do
    part[#part + 1] = t[i]
  end
  return part
end

function M.range(first, last, step)
  local numbers = {}
  for number = first, last, step or 1 do
    numbers[#numbers + 1] = number
  end
  return numbers
end

function M.zip(...)
  local lists, zipped = { ... }, {}
  for i = 1, #lists[1] do
    local row = {}
    for j, list in ipairs(lists) do
      row[j] = list[i]
    end
    zipped[i] = row
  end
  return zipped
end

function M.insertvalues(t, position, values)
  if values == nil then
    position, values = #t + 1, position
  end
  for i, value in ipairs(values) do
    table.insert(t, position + i - 1, value)
  end
  return t
end

function M.removevalues(t, first, last)
  for _ = first, last or first do
    table.remove(t, first)
  end
  return t
end

function M.clear(t, from)
  for i = #t, from or 1, -1 do
    t[i] = nil
  end
end

local function sorted(t, before)
  local keys = M.keys(t)
  table.sort(keys, before)
  local index = 0
  return function()
    index = index + 1
    local key = keys[index]
    if key ~= nil then
      return key, t[key]
    end
  end
end

function M.sort(t, before)
  return sorted(t, before)
end

function M.sortv(t, before)
  before = before or function(a, b)
    return a < b
  end
  return sorted(t, function(a, b)
    return before(t[a], t[b])
  end)
end

function M.readonly(t)
  return setmetatable({}, {
    __index = t,
    __newindex = function()
      error("Attempt to modify read-only table", 2)
    end,
    __metatable = false,
  })
end

return M
