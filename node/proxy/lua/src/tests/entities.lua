-- kong.db with a built-in entity and one of a plugin.
local inspect = require "inspect"

local function check(found, expected)
  local a, b = inspect(found), inspect(expected)
  if a ~= b then
    error("\nfound    " .. a .. "\nexpected " .. b, 2)
  end
end

local tenants, consumers = kong.db.tenants, kong.db.consumers
check({ kong.db.unknown, tenants.select_by_plan, tenants.each_for_route }, {})

local consumer = assert(consumers:insert({ username = "anna" }))
local tenant, err, err_t = tenants:insert({ name = "acme", consumer = { id = consumer.id }, hosts = { "a.test" } })
check({ err, err_t }, {})
check({ tenant.plan, tenant.seats, #tenant.token, tenant.consumer, tenant.tags }, { "free", 1, 32, { id = consumer.id } })
check(tenant.created_at > 0, true)

-- Reading.
check(tenants:select({ id = tenant.id }), tenant)
check(tenants:select_by_name("acme"), tenant)
check({ tenants:select_by_name("none") }, {})
check(tenants:select({ id = tenant.id }, { nulls = true }).tags, ngx.null)
_, err, err_t = tenants:select({ id = "x" })
check({ err, err_t.code, err_t.name, err_t.fields }, {
  "[postgres] invalid primary key: '{id=\"expected a valid UUID\"}'", 1, "invalid primary key",
  { id = "expected a valid UUID" },
})
check({ pcall(tenants.select, tenants, tenant.id) }, { false, "primary_key must be a table" })

-- Errors of writes.
_, err, err_t = tenants:insert({ name = "a b", plan = "team", seats = 0 })
check({ err_t.code, err_t.name, err_t.fields.name, err_t.fields.seats }, {
  2, "schema violation", "invalid value: a b", "value must be greater than 0",
})
_, err, err_t = tenants:insert({ name = "two", seats = 2 })
check({ err_t.fields["@entity"] }, { { "the free plan has one seat" } })
_, err, err_t = tenants:insert({ name = "acme" })
check({ err, err_t.code, err_t.fields }, {
  "[postgres] UNIQUE violation detected on '{name=\"acme\"}'", 5, { name = "acme" },
})
local other = "11111111-1111-4111-8111-111111111111"
_, err, err_t = tenants:insert({ name = "x", consumer = { id = other } })
check(err_t.code, 4)
_, err, err_t = tenants:update({ id = other }, { seats = 1 })
check({ err_t.code, err_t.name }, { 6, "not found" })

-- Changing.
tenant = assert(tenants:update({ id = tenant.id }, { plan = "team", seats = 3, hosts = ngx.null }))
check({ tenant.plan, tenant.seats, tenant.hosts, tenant.name }, { "team", 3, nil, "acme" })
tenant = assert(tenants:update_by_name("acme", { seats = 4 }))
check(tenant.seats, 4)
tenant = assert(tenants:upsert({ id = tenant.id }, { name = "acme" }))
check({ tenant.plan, tenant.seats, tenant.consumer }, { "free", 1 })
check(assert(tenants:upsert_by_name("new", { token = "n" })).name, "new")
local short = assert(tenants:insert({ name = "short" }, { ttl = 1000 }))
check({ short.ttl >= 900, tenants:select({ id = short.id }).ttl <= 1000 }, { true, true })

-- Lists.
for i = 1, 5 do
  assert(tenants:insert({ name = "n" .. i, tags = { "odd", i > 2 and "late" or "early" }, consumer = { id = consumer.id } }))
end
local rows, offset
rows, err, err_t, offset = tenants:page(3)
check({ #rows, err, type(offset) }, { 3, nil, "string" })
rows, err, err_t, offset = tenants:page(100, offset)
check({ #rows, offset }, { 5 })
check(#tenants:page(100, nil, { tags = { "odd", "late" } }), 3)
check(#tenants:page(100, nil, { tags = { "late", "early" }, tags_cond = "or" }), 5)
local names, pages = {}, 0
for row, failed, page in tenants:each_for_consumer({ id = consumer.id }, 2) do
  check(failed, nil)
  names[#names + 1], pages = row.name, page
end
table.sort(names)
check({ names, pages }, { { "n1", "n2", "n3", "n4", "n5" }, 3 })
local row
row, err = tenants:each(10, { tags = { "" } })()
check({ row, type(err) }, { false, "string" })

-- Keys of caches.
local workspace = kong.default_workspace
check(tenants:cache_key("t"), "tenants:t:::::" .. workspace)
check(tenants:cache_key(tenant), "tenants:" .. tenant.token .. ":::::" .. workspace)
check(consumers:cache_key(consumer), "consumers:" .. consumer.id .. ":::::" .. workspace)
check(kong.db.plugins:cache_key("cors", "r", nil, "c"), "plugins:cors:r::c::" .. workspace)
check({ pcall(tenants.cache_key, tenants) }, { false, "key must be a string or an entity table" })

-- The schema.
local schema = tenants.schema
check({ schema.name, schema.primary_key, schema.cache_key, schema.ttl }, { "tenants", { "id" }, { "token" }, true })
check({ schema.fields.seats.type, schema.fields.consumer.reference }, { "integer", "consumers" })

-- Deleting. The consumer takes its tenants along.
check({ tenants:delete({ id = other }) }, { true })
check({ consumers:delete({ id = consumer.id }) }, { true })
check({ tenants:select_by_name("n1") }, {})
check({ #tenants:page(), tenants:truncate(), #tenants:page() }, { 3, true, 0 })
return "done"
