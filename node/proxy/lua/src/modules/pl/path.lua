-- The module pl.path, for the paths of Linux.
local lfs = require "lfs"
local attributes = lfs.attributes

local M = {
  sep = "/", dirsep = ":", is_windows = false, dir = lfs.dir, mkdir = lfs.mkdir, rmdir = lfs.rmdir,
  attrib = attributes, currentdir = lfs.currentdir, link_attrib = lfs.symlinkattributes,
}

function M.exists(path)
  return attributes(path, "mode") ~= nil and path or false
end

function M.isfile(path)
  return attributes(path, "mode") == "file"
end

function M.isdir(path)
  return attributes(path, "mode") == "directory"
end

function M.islink(path)
  return lfs.symlinkattributes(path, "mode") == "link"
end

function M.getsize(path)
  return attributes(path, "size")
end

function M.getmtime(path)
  return attributes(path, "modification")
end

function M.isabs(path)
  return path:sub(1, 1) == "/"
end

function M.splitpath(path)
  local directory, name = path:match("^(.*)/([^/]*)$")
  if not directory then
    return "", path
  end
  return directory, name
end

function M.dirname(path)
  return (M.splitpath(path))
end

function M.basename(path)
  return (select(2, M.splitpath(path)))
end

function M.splitext(path)
  local root, extension = path:match("^(.+)(%.[^./]*)$")
  if not root or root:sub(-1) == "/" then
    return path, ""
  end
  return root, extension
end

function M.extension(path)
  return (select(2, M.splitext(path)))
end

function M.join(first, ...)
  local path = first
  for _, part in ipairs({ ... }) do
    if M.isabs(part) then
      path = part
    else
      path = path .. ((path == "" or path:sub(-1) == "/") and "" or "/") .. part
    end
  end
  return path
end

function M.normpath(path)
  local parts, absolute = {}, M.isabs(path)
  for part in path:gmatch("[^/]+") do
    if part == ".." and #parts > 0 and parts[#parts] ~= ".." then
      parts[#parts] = nil
    elseif part ~= "." and not (part == ".." and absolute) then
      parts[#parts + 1] = part
    end
  end
  local joined = (absolute and "/" or "") .. table.concat(parts, "/")
  return joined == "" and "." or joined
end

function M.abspath(path, directory)
  return M.normpath(M.join(directory or lfs.currentdir(), path))
end

function M.tmpname()
  return os.tmpname()
end

return M
