-- The module ngx.process. All scripts run in workers.
return {
  type = function()
    return "worker"
  end,
  get_master_pid = ngx.worker.pid,
}
