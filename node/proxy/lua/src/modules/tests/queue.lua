local queue = require "kong.tools.queue"
local tests = {}

local function conf(name, options)
  options = options or {}
  options.name = name
  return options
end

tests["entries come in batches"] = function()
  local batches = {}
  local function handler(own, entries)
    batches[#batches + 1] = own.prefix .. table.concat(entries, ",")
    return true
  end
  local options = conf("batches", { max_batch_size = 2, max_coalescing_delay = 0.05 })
  for i = 1, 3 do
    check({ queue.enqueue(options, handler, { prefix = "p" }, i) }, { true })
  end
  check(queue.exists("batches"), true)
  eventually(function()
    return not queue.exists("batches")
  end)
  check(batches, { "p1,2", "p3" })
end

tests["a failed batch is tried again, and given up in the end"] = function()
  local tries = 0
  local options = conf("retries", { max_coalescing_delay = 0.001, max_retry_time = 60 })
  queue.enqueue(options, function()
    tries = tries + 1
    return tries == 3, "not yet"
  end, nil, "x")
  eventually(function()
    return not queue.exists("retries")
  end)
  check(tries, 3)
  logged = {}
  options = conf("lost", { max_coalescing_delay = 0.001, max_retry_time = 0 })
  queue.enqueue(options, function()
    error("broken")
  end, nil, "x")
  eventually(function()
    return logged[1]
  end)
  local lost = "queue lost: could not send entries, giving up after 1 tries. 1 entries were lost"
  check(logged[1].text:find(lost, 1, true) ~= nil, true)
end

tests["queues for older versions of Kong deliver, too"] = function()
  local queues, seen = require "kong.tools.batch_queue", {}
  local function process(entries)
    seen[#seen + 1] = table.concat(entries, ",")
    return true
  end
  local options = { batch_max_size = 2, flush_timeout = 60 }
  for _, queue in ipairs({ queues.new(process, options), queues.new("name", process, options) }) do
    queue:add("a")
    queue:add("b")
  end
  eventually(function()
    return #seen == 2
  end)
  check(seen, { "a,b", "a,b" })
end

tests["a full queue drops its oldest entries"] = function()
  local seen
  local function handler(_, entries)
    seen = entries
    return true
  end
  local options = conf("full", {
    max_entries = 2, max_batch_size = 10, max_coalescing_delay = 0.02, max_bytes = 4,
  })
  for _, entry in ipairs({ "a", "b", "c", "ddd" }) do
    queue.enqueue(options, handler, nil, entry)
  end
  local ok, err = queue.enqueue(options, handler, nil, "12345")
  check({ ok, err:match("longer %(5 bytes%)") }, { nil, "longer (5 bytes)" })
  eventually(function()
    return seen
  end)
  check(seen, { "c", "ddd" })
end

tests["a queue without a limit in bytes does not fill the memory"] = function()
  local seen
  local function handler(_, entries)
    seen = { #entries, entries[1]:sub(1, 1) }
    return true
  end
  local large = ("x"):rep(2 ^ 23 - 1)
  for i = 1, 5 do
    queue.enqueue(conf("large", { max_batch_size = 10, max_coalescing_delay = 0.02 }), handler, nil, i .. large)
  end
  eventually(function()
    return seen
  end)
  check(seen, { 4, "2" })
end

tests["entries go to the newest version of the handler"] = function()
  local seen = {}
  for _, version in ipairs({ "old", "new" }) do
    queue.enqueue(conf("versions"), function(_, entries)
      seen[#seen + 1] = version .. " gets " .. entries[1]
      return true
    end, nil, version)
  end
  eventually(function()
    return #seen == 2
  end)
  check(seen, { "new gets old", "new gets new" })
end

tests["a queue whose timer was skipped starts with the next entry"] = function()
  local seen
  local function handler(_, entries)
    seen = entries
    return true
  end
  local options, at = conf("skipped", { max_batch_size = 2 }), ngx.timer.at
  ngx.timer.at = function()
    return 1
  end
  queue.enqueue(options, handler, nil, "a")
  ngx.timer.at = at
  ngx.sleep(1.1)
  queue.enqueue(options, handler, nil, "b")
  eventually(function()
    return seen
  end)
  check(seen, { "a", "b" })
end

tests["the settings of a plugin have old names too"] = function()
  check(queue.get_plugin_params("p", { queue = { max_entries = 5 }, queue_size = 7 }, "q"),
    { max_entries = 5, max_batch_size = 7, name = "q", log_tag = "p" })
end

return tests
