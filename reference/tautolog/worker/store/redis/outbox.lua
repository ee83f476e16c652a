-- The outbox of one topic. KEYS[1]: what the group's keys begin with. ARGV: what to do, the topic, and more.
-- A member of `outbox:TOPIC` is "PLACE WRITTEN KEY VALUE HEADERS", and its score is its place. `refused:TOPIC` has reasons by place.
-- `holds` has "FIRST LAST UNTIL" for each transaction whose worker has not seen yet whether Redis has refused one of its commands.
local group, action, topic = KEYS[1], ARGV[1], ARGV[2]
local queue, refused = group .. 'outbox:' .. topic, group .. 'refused:' .. topic

-- The last place that may be read: the one before the first that is held.
local function limit()
  local holds, clock, lowest = redis.call('HGETALL', group .. 'holds'), redis.call('TIME'), nil
  for index = 1, #holds, 2 do
    local first, expires = string.match(holds[index + 1], '^(%d+) %d+ (%d+)')
    if tonumber(expires) <= clock[1] * 1000000 + clock[2] then
      redis.call('HDEL', group .. 'holds', holds[index])
    elseif not lowest or tonumber(first) < tonumber(lowest) then
      lowest = first
    end
  end
  return lowest and tonumber(lowest) - 1 or tonumber(redis.call('GET', group .. 'place') or 0)
end

local function at(place) return redis.call('ZRANGEBYSCORE', queue, place, place)[1] end

if action == 'end' then return limit() end

-- ARGV: the place after which to read, and the most members and bytes.
if action == 'read' then
  local answer, after, members, bytes = {}, ARGV[3], tonumber(ARGV[4]), tonumber(ARGV[5])
  local last = string.format('%.0f', limit())
  while members > 0 and bytes > 0 do
    local page = redis.call('ZRANGEBYSCORE', queue, '(' .. after, last, 'LIMIT', 0, math.min(members, 20))
    if #page == 0 then
      if redis.call('EXISTS', queue) == 0 then -- an operator or 'end hold' has deleted the members
        redis.call('SREM', group .. 'outbox', topic)
        redis.call('DEL', refused)
      end
      break
    end
    for _, member in ipairs(page) do
      answer[#answer + 1] = member
      after, members, bytes = string.match(member, '^%d+'), members - 1, bytes - #member
    end
  end
  return answer
end

-- ARGV: [place, written] of each member, as JSON.
if action == 'remove' then
  local has_refusals = redis.call('EXISTS', refused) == 1
  for _, row in ipairs(cjson.decode(ARGV[3])) do
    local member = at(row[1])
    if member and string.match(member, '^%d+ (%d+)') == row[2] then
      redis.call('ZREM', queue, member)
      if has_refusals then redis.call('HDEL', refused, row[1]) end
    end
  end
  if redis.call('EXISTS', queue) == 0 then
    redis.call('SREM', group .. 'outbox', topic)
    redis.call('DEL', refused)
  end
end

-- ARGV: the ticket in the place of the topic, and the topics from which its records are deleted.
if action == 'end hold' then
  local first, last = string.match(redis.call('HGET', group .. 'holds', ARGV[2]) or '', '^(%d+) (%d+)')
  if first then
    for index = 3, #ARGV do redis.call('ZREMRANGEBYSCORE', group .. 'outbox:' .. ARGV[index], first, last) end
    redis.call('HDEL', group .. 'holds', ARGV[2])
  end
end

-- ARGV: the place, the reason.
if action == 'refuse' and at(ARGV[3]) then
  redis.call('HDEL', refused, ARGV[3]) -- a full Redis lets a script go on that has begun with a deletion
  redis.call('HSET', refused, ARGV[3], ARGV[4])
end

if action == 'count' then
  local oldest = redis.call('ZRANGE', queue, 0, 0)[1]
  if not oldest then return {0, 0, 0, ''} end
  local count, first = 0, nil
  for _, place in ipairs(redis.call('HKEYS', refused)) do
    if at(place) then
      count = count + 1
      if not first or tonumber(place) < tonumber(first) then first = place end
    end
  end
  local age = tonumber(redis.call('TIME')[1]) - math.floor(tonumber(string.match(oldest, '^%d+ (%d+)')) / 1000000)
  return {redis.call('ZCARD', queue), math.max(age, 0), count, first and redis.call('HGET', refused, first) or ''}
end
