-- Replaces the functions of the standard library that do not fit a gateway.
local native = ...
local pending, text = native.pending, native.text

local type, select, error, rawequal = type, select, error, rawequal
local raw_pcall = pcall
local create, resume, yield = coroutine.create, coroutine.resume, coroutine.yield

-- Errors of functions written in Rust are objects. Scripts match and join error texts.
local function plain(err)
  local kind = type(err)
  if kind == "userdata" then
    return text(err)
  elseif kind == "string" and err:find(native.cannot_wait, 1, true) then
    return native.disabled
  end
  return err
end

local function outcome(ok, ...)
  if ok then
    return ok, ...
  end
  return ok, plain((...))
end

function pcall(f, ...)
  return outcome(raw_pcall(f, ...))
end

-- The original calls the handler where the error was raised. There, the time limit of scripts would not end
-- it.
local function handled(handler, ok, ...)
  if ok then
    return ok, ...
  end
  return ok, handler(plain((...)))
end

function xpcall(f, handler, ...)
  return handled(handler, raw_pcall(f, ...))
end

-- Coroutines that resume each other share the stack of the thread, whose end would be the end of the process.
-- `native.nested` counts them.
local NESTED_MAX = 100

local function left(...)
  native.nested = native.nested - 1
  return ...
end

local function resume_nested(co, ...)
  if type(co) ~= "thread" then
    -- Raises an error, after which nothing would count down.
    return resume(co)
  elseif native.nested >= NESTED_MAX then
    return false, "too many nested coroutines"
  end
  native.nested = native.nested + 1
  return left(resume(co, ...))
end

-- A function that waits inside a script's own coroutine yields `pending`. That is not meant for the script,
-- but for the runtime around the outermost coroutine.
local function settle(co, ok, ...)
  if ok and select("#", ...) == 1 and rawequal((...), pending) then
    return settle(co, resume_nested(co, yield(pending)))
  end
  return outcome(ok, ...)
end

local function resume_and_settle(co, ...)
  return settle(co, resume_nested(co, ...))
end
coroutine.resume = resume_and_settle

local function unwrap(ok, ...)
  if ok then
    return ...
  end
  error((...), 0)
end

function coroutine.wrap(f)
  local co = create(f)
  return function(...)
    return unwrap(resume_and_settle(co, ...))
  end
end

-- LuaJIT would read the bytes of a file without decoding them.
do
  local load_text = load
  function loadfile(path, _, environment)
    local text, err = native.source(path)
    if not text then
      return nil, err
    end
    return load_text(text, "@" .. path, "t", environment)
  end
end

-- Modules in files must be texts: bytecode can make the interpreter do anything.
local package, search, load_file = package, package.searchpath, loadfile
package.loaders[2] = function(name)
  local file, missing = search(name, package.path)
  if not file then
    return missing
  end
  local chunk, err = load_file(file, "t")
  if not chunk then
    error("error loading module '" .. name .. "' from file '" .. file .. "':\n\t" .. err, 0)
  end
  return chunk
end

local function unavailable(name)
  return function()
    error(name .. " is not available in the gateway", 2)
  end
end
os.exit = unavailable("os.exit")

if not native.is_confined then
  debug.traceback = native.traceback
  return
end

-- These would hold the worker until another process ends.
os.execute = unavailable("os.execute")
-- Its callers are prepared for a failure.
function io.popen()
  return nil, "io.popen is not available in the gateway"
end

package.loaders[3] = function(name)
  local file = search(name, package.cpath)
  return file and "\n\t'" .. file .. "' is written in C: only plugins in files can use it, with lua_unsafe_native_code = on"
end

debug = { getinfo = native.getinfo, traceback = native.traceback }
package.loaded.debug = debug

-- The metatables of files and buffers stay hidden: a script could set a finalizer, and those run without limits.
-- Buffers lose the methods that give out pointers, because these lead to the whole memory of the process.
local function hide_metatable(object, names)
  local meta, methods = object.__index, {}
  for name in names:gmatch("%S+") do
    methods[name] = meta[name]
  end
  meta.__index, meta.__metatable = methods, meta.__metatable or { __index = methods }
end
hide_metatable(io.stdout, "close flush lines read seek setvbuf write")
local buffers = require("string.buffer")
hide_metatable(buffers.new(), "decode encode free get put putf reset set skip tostring")
-- The original makes a new library, whose buffers have all methods.
package.preload["string.buffer"] = function()
  return buffers
end
