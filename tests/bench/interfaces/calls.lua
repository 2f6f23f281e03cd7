-- The callers of `run` for wrk. Its arguments are the method, the size of a value, the number of
-- keys, and a text that no other run has in its idempotency keys.

local count = 0

function init(arguments)
  method, bytes, keys, run = unpack(arguments)
  value = string.rep("v", bytes)
end

function request()
  count = count + 1
  local key = bytes .. "-" .. count % keys
  if method == "get" then
    return wrk.format("GET", "/v1/query/get?key=" .. key)
  end
  local headers = {["Content-Type"] = "application/json", ["Idempotency-Key"] = run .. count}
  local body = '{"key":"' .. key .. '","value":"' .. value .. '"}'
  return wrk.format("POST", "/v1/command/" .. method, headers, body)
end
