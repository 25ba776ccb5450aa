-- The module ltn12: sources that give a text in pieces, and sinks that take it.
local M = { source = {}, sink = {}, pump = {}, filter = {}, BLOCKSIZE = 2048 }

function M.source.string(text)
  local at = 1
  return function()
    local piece = text and text:sub(at, at + M.BLOCKSIZE - 1)
    at = at + M.BLOCKSIZE
    return piece ~= "" and piece or nil
  end
end

function M.source.empty()
  return function() end
end

function M.source.file(file, err)
  if not file then
    return function()
      return nil, err
    end
  end
  return function()
    local piece = file:read(M.BLOCKSIZE)
    if not piece then
      file:close()
    end
    return piece
  end
end

function M.sink.table(t)
  t = t or {}
  return function(piece)
    if piece then
      t[#t + 1] = piece
    end
    return 1
  end, t
end

function M.sink.null()
  return function()
    return 1
  end
end

function M.sink.file(file, err)
  if not file then
    return function()
      return nil, err
    end
  end
  return function(piece)
    if not piece then
      file:close()
      return 1
    end
    return file:write(piece)
  end
end

function M.pump.step(source, sink)
  local piece, source_err = source()
  local ok, sink_err = sink(piece, source_err)
  if piece and ok then
    return 1
  end
  return nil, source_err or sink_err
end

function M.pump.all(source, sink, step)
  step = step or M.pump.step
  while true do
    local ok, err = step(source, sink)
    if not ok then
      return not err and 1 or nil, err
    end
  end
end

-- As LuaSocket does: plugins use the global that its client leaves behind.
ltn12 = M
return M
