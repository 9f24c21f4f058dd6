-- A wrk script that prints the number of failures and the median latency as one line of JSON.
done = function(summary, latency)
  local errors = summary.errors
  local failed = errors.connect + errors.read + errors.write + errors.status + errors.timeout
  io.write(string.format('{"failed":%d,"medianUs":%d}\n', failed, latency:percentile(50)))
end
