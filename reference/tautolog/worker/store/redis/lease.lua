-- Lease names; answer the token of each, 0 where another owner holds it. KEYS[1]: what the group's keys begin with.
-- ARGV: the owner, milliseconds, 1 to take leases from their holders, names …
-- `lease:NAME` expires. `holder:NAME` stays, and is written only for a new holder or opening: transactions watch it.
local group, owner, milliseconds, force = KEYS[1], ARGV[1], ARGV[2], ARGV[3] == '1'
local tokens = {}
-- Replication is asynchronous, so a new primary may lack the last tokens that the old one has granted, and `WAIT`
-- cannot prevent that if the old one is cut off from its replicas. Each new primary has a new replication id. So the
-- counter then leaps over the tokens that may be lost.
local LEAP, has_compared = 1000000, false
local function next_token()
  if not has_compared then
    has_compared = true
    local info = redis.pcall('INFO', 'replication') -- some services refuse it in a script
    local primary = type(info) == 'string' and string.match(info, 'master_replid:(%x+)')
    local before = primary and redis.call('GET', group .. 'primary')
    if before ~= primary then
      if before then redis.call('INCRBY', group .. 'token', LEAP) end
      redis.call('SET', group .. 'primary', primary)
    end
  end
  return redis.call('INCR', group .. 'token')
end
-- Only a relay can free the memory of a full outbox. A full Redis lets a script go on that has begun with a deletion.
if string.sub(ARGV[4], 1, 7) == 'outbox:' then redis.call('DEL', group .. 'nothing') end
for place = 4, #ARGV do
  local lease, holder = group .. 'lease:' .. ARGV[place], group .. 'holder:' .. ARGV[place]
  local token, name = string.match(redis.call('GET', holder) or '', '^(%d+) (.*)$')
  if name ~= owner then
    if redis.call('EXISTS', lease) == 1 and not force then
      token = 0
    else
      token = next_token()
      redis.call('SET', holder, token .. ' ' .. owner)
    end
  elseif force then -- the worker opens the partition again, so a transaction that it has given up must not arrive later
    redis.call('SET', holder, token .. ' ' .. owner)
  end
  if token ~= 0 then redis.call('SET', lease, '', 'PX', milliseconds) end
  -- Nobody releases the long leases of redriven messages, and no transaction watches them.
  if token ~= 0 and tonumber(milliseconds) > 86400000 then redis.call('PEXPIRE', holder, milliseconds) end
  tokens[#tokens + 1] = tonumber(token)
end
return tokens
