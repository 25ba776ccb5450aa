-- The part of ngx.re that calls functions of scripts, which may wait.
local ngx, native = ...
local exec, find, replace = native.exec, native.find, native.replace
local type, tostring, concat, sub, byte = type, tostring, table.concat, string.sub, string.byte

local re = {}
ngx.re = re

function re.match(subject, pattern, options, ctx, result)
  local captures, _, to, err = exec(subject, pattern, options, ctx and ctx.pos or 1, result)
  if captures and ctx then
    ctx.pos = to + 1
  end
  return captures, err
end

function re.find(subject, pattern, options, ctx, nth)
  local from, to, err = find(subject, pattern, options, ctx and ctx.pos or 1, nth)
  if from and ctx then
    ctx.pos = to + 1
  end
  return from, to, err
end

-- Where to go on after an empty match. With the option `u`, PCRE refuses to start within a character.
local function next_character(subject, at, options)
  local utf8 = options and options:find("[uU]")
  repeat
    at = at + 1
    local code = byte(subject, at)
  until not (utf8 and code and code >= 0x80 and code < 0xC0)
  return at
end

function re.gmatch(subject, pattern, options)
  local pos = 1
  return function()
    if not pos then
      return nil
    end
    local captures, from, to, err = exec(subject, pattern, options, pos)
    pos = captures and (to < from and next_character(subject, from, options) or to + 1)
    return captures, err
  end
end

local function substitute(subject, pattern, replacement, options, all)
  if type(replacement) ~= "function" then
    return replace(subject, pattern, replacement, options, all)
  end
  subject = tostring(subject)
  local parts, copied, pos, count = {}, 1, 1, 0
  repeat
    local captures, from, to, err = exec(subject, pattern, options, pos)
    if err then
      return nil, nil, err
    elseif not captures then
      break
    end
    parts[#parts + 1] = sub(subject, copied, from - 1)
    parts[#parts + 1] = tostring(replacement(captures))
    copied, count = to + 1, count + 1
    pos = to < from and next_character(subject, from, options) or to + 1
  until not all
  parts[#parts + 1] = sub(subject, copied)
  return concat(parts), count
end

function re.sub(subject, pattern, replacement, options)
  return substitute(subject, pattern, replacement, options, false)
end

function re.gsub(subject, pattern, replacement, options)
  return substitute(subject, pattern, replacement, options, true)
end
