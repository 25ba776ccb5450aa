-- A function that runs those validators of a schema that get tables, inner ones first as in Kong, and returns the
-- record as they leave it. Nothing if the schema has none.
local schema = ...

-- The fields that an entity check asks for, if it can change one and none is a vault reference.
local function sources(record, paths)
  local part, has_table = {}, false
  for _, path in ipairs(paths) do
    local from, to = record, part
    for name, dot in path:gmatch("([^.]+)(%.?)") do
      from = from[name]
      if dot == "" then
        to[name] = from
      elseif type(from) == "table" then
        to[name] = to[name] or {}
        to = to[name]
      else
        break
      end
    end
    if type(from) == "string" and from:find("^{vault://") then
      return nil
    end
    has_table = has_table or type(from) == "table"
  end
  return has_table and part
end

local function compile(definition)
  local steps = {}
  local function add(validate)
    steps[#steps + 1] = validate and function(value)
      local ok, err = validate(value)
      if not ok then
        error(type(err) == "string" and err or "a validator refused the value", 0)
      end
    end
  end
  for _, entry in ipairs(definition.fields or {}) do
    local name, field = next(entry)
    local run = compile(field)
    steps[#steps + 1] = run and function(record)
      run(record[name])
    end
  end
  local inner = definition.elements or definition.values
  local run = inner and compile(inner)
  steps[#steps + 1] = run and function(all)
    for _, one in pairs(all) do
      run(one)
    end
  end
  for _, entry in ipairs(definition.entity_checks or {}) do
    local check = entry.custom_entity_check
    add(check and function(record)
      local part = sources(record, check.field_sources)
      if part then
        return check.fn(part)
      end
      return true
    end)
  end
  if definition == schema then
    add(definition.check)
  elseif inner or definition.fields then
    add(rawget(definition, "custom_validator"))
  end
  return steps[1] and function(value)
    for _, step in ipairs(type(value) == "table" and steps or {}) do
      step(value)
    end
    return value
  end
end

return compile(schema)
