-- Runs the routes of the module `api` of plugins.
local subject_of = ...
local endpoints = require "kong.api.endpoints"

local METHODS = { GET = true, HEAD = true, POST = true, PUT = true, PATCH = true, DELETE = true }
local routes = {}

local helpers = {
  yield_error = function(err)
    error(err, 0)
  end,
}

-- What the Admin API would do for the path.
local function derived(path, method)
  local subject = subject_of(path)
  local name = method:lower() .. (subject and subject.is_member and "_entity_endpoint" or "_collection_endpoint")
  if not subject or not endpoints[name] then
    return
  end
  local db = kong.db
  local parent = subject.parent and db[subject.parent].schema
  return endpoints[name](db[subject.schema].schema, parent, subject.field, nil, subject.is_behind)
end

local M = {}

function M.add(module)
  local added, paths = {}, {}
  for path, definition in pairs(module) do
    if type(path) == "string" and path:sub(1, 1) == "/" then
      if type(definition) ~= "table" then
        error(path .. ": it is a " .. type(definition) .. " instead of a table of methods", 0)
      end
      paths[#paths + 1] = path
    end
  end
  table.sort(paths)
  for _, path in ipairs(paths) do
    local definition = module[path]
    local handlers, methods = definition.methods or definition, {}
    for name, handler in pairs(handlers) do
      if METHODS[name] then
        if type(handler) ~= "function" then
          error(path .. ": " .. name .. " is a " .. type(handler) .. " instead of a function", 0)
        end
        methods[#methods + 1] = name
      end
    end
    routes[#routes + 1] = { path = path, schema = definition.schema, handlers = handlers }
    added[#added + 1] = { number = #routes, path = path, methods = methods }
  end
  return added
end

local function request_of(route, method, variables, fields, is_form)
  local query = kong.request.get_query(1000)
  local typed = is_form and route.schema and route.schema.from_form
  local post = typed and typed(fields) or fields
  local params = {}
  for _, source in ipairs({ query, post, variables }) do
    for name, value in pairs(source) do
      params[name] = value
    end
  end
  local path, headers = kong.request.get_path(), ngx.req.get_headers()
  return {
    params = params, url_params = variables, GET = query, POST = fields, args = { uri = query, post = post },
    json = not is_form and fields or nil, db = kong.db, route_name = route.path,
    req = {
      method = method, cmd_mth = method, cmd_url = kong.request.get_path_with_query(), headers = headers,
      params_get = query, params_post = fields,
      parsed_url = { path = path, query = kong.request.get_raw_query(), host = kong.request.get_host() },
    },
  }
end

-- lapis: a handler may also return what it responds.
local function respond(result)
  if type(result) == "table" then
    local body = result.json
    if body == nil then
      body = result[1]
    end
    return kong.response.exit(result.status or 200, body, result.headers)
  elseif type(result) == "string" then
    return kong.response.exit(200, result)
  end
end

function M.prepare(number, method, variables, fields, is_form)
  local route = routes[number]
  local handlers = route.handlers
  return function()
    local self = request_of(route, method, variables, fields, is_form)
    local function parent(...)
      local handler = derived(route.path, method)
      if not handler then
        return kong.response.exit(405, { message = "Method not allowed" })
      end
      return handler(self, kong.db, helpers, ...)
    end
    local function run()
      if handlers.before then
        handlers.before(self, kong.db, helpers)
      end
      return handlers[method](self, kong.db, helpers, parent)
    end
    if not handlers.on_error then
      return respond(run())
    end
    local ok, result = pcall(run)
    if not ok then
      self.errors = { result }
      result = handlers.on_error(self)
    end
    return respond(result)
  end
end

return M
