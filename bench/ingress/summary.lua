-- A wrk script that prints the failures, the median latency and the requests as one line of JSON.
done = function(summary, latency)
  local errors = summary.errors
  local failed = errors.connect + errors.read + errors.write + errors.status + errors.timeout
  io.write(string.format('{"failed":%d,"medianUs":%d,"requests":%d}\n',
    failed, latency:percentile(50), summary.requests))
end
