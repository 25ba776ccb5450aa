-- The clocks of LuaSocket. Its sockets would hold the worker: scripts use ngx.socket.
local _, clocks = ...

return {
  _VERSION = "LuaSocket 3.1.0",
  gettime = function()
    return clocks.time_ns() / 1e9
  end,
  sleep = ngx.sleep,
}
