-- kong.tracing: spans of scripts are not exported. As in Kong without `tracing_instrumentations`, the functions
-- exist and record nothing, so that plugins need not ask.
local kong = ...

local function nothing() end
local span = {
  is_recording = false, set_attribute = nothing, add_event = nothing, record_error = nothing,
  set_status = nothing, finish = nothing, each_baggage_item = nothing,
}

local function get_span()
  return span
end

kong.tracing = {
  start_span = get_span, active_span = nothing, set_active_span = nothing, process_span = nothing,
  set_should_sample = nothing, get_sampling_decision = nothing, link_span = nothing,
}

kong.telemetry = {
  log = function(plugin, _, kind, message)
    kong.log.debug(plugin, " ", kind, ": ", message)
    return true
  end,
}
