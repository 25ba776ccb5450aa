local tests = {}

tests["light threads wait at the same time"] = function()
  local running, may_end = {}, { b = true }
  local function meet(name, other, number)
    running[name] = true
    eventually(function()
      return running[other] and may_end[name]
    end)
    ngx.sleep(0)
    return name, number
  end
  local a = ngx.thread.spawn(meet, "a", "b", 1)
  local b = ngx.thread.spawn(meet, "b", "a", 0)
  check({ ngx.thread.wait(a, b) }, { true, "b", 0 })
  may_end.a = true
  check({ ngx.thread.wait(a) }, { true, "a", 1 })
  check({ ngx.thread.wait(a) }, { nil, "already waited or killed" })
end

tests["a thread runs until it waits, and while others wait"] = function()
  local order = {}
  ngx.thread.spawn(function()
    order[#order + 1] = "thread"
    ngx.sleep(0.01)
    order[#order + 1] = "again"
  end)
  order[#order + 1] = "main"
  eventually(function()
    return #order == 3
  end)
  check(order, { "thread", "main", "again" })
end

tests["an error of a thread is returned"] = function()
  local thread = ngx.thread.spawn(function()
    error("broken")
  end)
  local ok, err = ngx.thread.wait(thread)
  check({ ok, err:match("broken$") }, { false, "broken" })
  check({ ngx.thread.wait(ngx.thread.spawn(error, { 1 })) }, { false, { 1 } })
end

tests["a thread can be ended"] = function()
  local reached = false
  local thread = ngx.thread.spawn(function()
    ngx.sleep(0.01)
    reached = true
  end)
  check({ ngx.thread.kill(thread) }, { 1 })
  check({ ngx.thread.kill(thread) }, { nil, "already waited or killed" })
  ngx.sleep(0.03)
  check(reached, false)
end

tests["semaphores wake who waits"] = function()
  local semaphore = require("ngx.semaphore").new()
  check({ semaphore:wait(0) }, { nil, "timeout" })
  check({ semaphore:wait(0.01) }, { false, "timeout" })
  local thread = ngx.thread.spawn(function()
    return semaphore:wait(5)
  end)
  check(semaphore:count(), -1)
  semaphore:post(2)
  check({ ngx.thread.wait(thread) }, { true, true })
  check(semaphore:count(), 1)
end

tests["timers run later, with their arguments"] = function()
  local seen = {}
  check(ngx.timer.at(0, function(premature, a, b)
    ngx.sleep(0.001)
    seen = { premature, a, b }
  end, "x", 2) ~= nil, true)
  check(seen, {})
  eventually(function()
    return seen[2]
  end)
  check(seen, { false, "x", 2 })
end

tests["a timer that fails harms nobody, and others repeat"] = function()
  ngx.timer.at(0, function()
    error("in a timer")
  end)
  local count = 0
  ngx.timer.every(0.01, function()
    count = count + 1
  end)
  eventually(function()
    return count >= 3 and ngx.timer.running_count() == 0
  end)
end

return tests
