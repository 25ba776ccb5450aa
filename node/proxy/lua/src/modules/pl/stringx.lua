-- The module pl.stringx.
local find, sub, gsub, rep, match = string.find, string.sub, string.gsub, string.rep, string.match
local huge = math.huge

local M = {}

local function text_argument(index, value)
  if type(value) ~= "string" then
    error("argument " .. index .. " expected a 'string' got a '" .. type(value) .. "'", 3)
  end
end

-- At blanks if there is no separator. The last of `max` parts is the rest.
function M.split(text, separator, max)
  text_argument(1, text)
  max = max or huge
  if separator == "" then
    return { text }
  elseif not separator then
    text = gsub(text, "^%s+", "")
  end
  local parts, from = {}, 1
  while #parts < max - 1 do
    local first, last = find(text, separator or "%s+", from, separator ~= nil)
    if not first then
      break
    end
    parts[#parts + 1] = sub(text, from, first - 1)
    from = last + 1
  end
  if from <= #text or separator and #parts > 0 then
    parts[#parts + 1] = sub(text, from)
  end
  return parts
end

function M.join(separator, parts)
  text_argument(1, separator)
  return table.concat(parts, separator)
end

local function set_of(chars)
  return chars and "[" .. gsub(chars, "[%]%^%-%%]", "%%%0") .. "]" or "%s"
end

function M.lstrip(text, chars)
  text_argument(1, text)
  return (gsub(text, "^" .. set_of(chars) .. "+", ""))
end

function M.rstrip(text, chars)
  text_argument(1, text)
  local set = set_of(chars)
  local last = #text
  while last > 0 and find(sub(text, last, last), set) do
    last = last - 1
  end
  return sub(text, 1, last)
end

function M.strip(text, chars)
  return M.lstrip(M.rstrip(text, chars), chars)
end

local function any(value, test)
  if type(value) == "string" then
    return test(value)
  end
  for _, one in ipairs(value) do
    if test(one) then
      return true
    end
  end
  return false
end

function M.startswith(text, prefix)
  text_argument(1, text)
  return any(prefix, function(one)
    return sub(text, 1, #one) == one
  end)
end

function M.endswith(text, suffix)
  text_argument(1, text)
  return any(suffix, function(one)
    return one == "" or sub(text, -#one) == one
  end)
end

function M.replace(text, old, new, max)
  text_argument(1, text)
  local plain, replacement = gsub(old, "%p", "%%%0"), gsub(new, "%%", "%%%%")
  return (gsub(text, plain, replacement, max))
end

function M.count(text, wanted)
  local count, from = 0, 1
  while true do
    local first, last = find(text, wanted, from, true)
    if not first or last < first then
      return count
    end
    count, from = count + 1, last + 1
  end
end

function M.lfind(text, wanted, first, last)
  local at = find(text, wanted, first, true)
  return at and (not last or at + #wanted - 1 <= last) and at or nil
end

function M.rfind(text, wanted)
  local at, from = nil, 1
  while true do
    local found = find(text, wanted, from, true)
    if not found then
      return at
    end
    at, from = found, found + 1
  end
end

function M.partition(text, separator)
  local first, last = find(text, separator, 1, true)
  if not first then
    return text, "", ""
  end
  return sub(text, 1, first - 1), separator, sub(text, last + 1)
end

function M.rpartition(text, separator)
  local first = M.rfind(text, separator)
  if not first then
    return "", "", text
  end
  return sub(text, 1, first - 1), separator, sub(text, first + #separator)
end

function M.splitlines(text, keep_ends)
  local lines = {}
  for line, ending in string.gmatch(text, "([^\r\n]*)(\r?\n?)") do
    if line ~= "" or ending ~= "" then
      lines[#lines + 1] = keep_ends and line .. ending or line
    end
  end
  return lines
end

function M.lines(text)
  local lines, index = M.splitlines(text), 0
  return function()
    index = index + 1
    return lines[index]
  end
end

function M.title(text)
  return (gsub(text, "(%S)(%S*)", function(first, rest)
    return first:upper() .. rest:lower()
  end))
end

function M.at(text, index)
  return sub(text, index, index)
end

function M.ljust(text, width, char)
  return text .. rep(char or " ", width - #text)
end

function M.rjust(text, width, char)
  return rep(char or " ", width - #text) .. text
end

function M.center(text, width, char)
  local missing = math.max(width - #text, 0)
  local left = math.floor(missing / 2)
  return rep(char or " ", left) .. text .. rep(char or " ", missing - left)
end

function M.shorten(text, width, at_end)
  if #text <= width then
    return text
  elseif width < 3 then
    return rep(".", width)
  elseif at_end then
    return "..." .. sub(text, #text - width + 4)
  end
  return sub(text, 1, width - 3) .. "..."
end

local CLASSES = { isalpha = "%a", isdigit = "%d", isalnum = "%w", isspace = "%s" }
for name, class in pairs(CLASSES) do
  M[name] = function(text)
    return match(text, "^" .. class .. "+$") ~= nil
  end
end

function M.islower(text)
  return not find(text, "%u") and find(text, "%l") ~= nil
end

function M.isupper(text)
  return not find(text, "%l") and find(text, "%u") ~= nil
end

-- Makes the functions methods of all texts, for every script of this worker.
function M.import()
  for name, value in pairs(M) do
    if name ~= "import" then
      string[name] = string[name] or value
    end
  end
end

return M
