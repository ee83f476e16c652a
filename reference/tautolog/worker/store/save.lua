-- Add progress to what is known, unless a lease was lost: then change nothing and answer its name.
-- Otherwise return the number of writes of each partition in `progress.writes` before this one (redis_writes.py).
-- KEYS[1]: what the group's keys begin with. ARGV: the progress as JSON, and how many seconds ids are kept.
local group, progress, keep = KEYS[1], cjson.decode(ARGV[1]), tonumber(ARGV[2])

for name, token in pairs(progress.held) do
  local holder = redis.call('GET', group .. 'holder:' .. name) or ''
  if string.match(holder, '^%d+') ~= string.format('%.0f', token) then return name end
end

local counts, is_older = {}, false
for index, writes in ipairs(progress.writes or {}) do -- [partition, the number that Redis has acknowledged]
  local count = tonumber(redis.call('GET', group .. 'writes:' .. writes[1]))
  -- An emptied Redis has nothing to compare, so its count continues.
  counts[index] = count or redis.call('EXISTS', group .. 'partition:' .. writes[1]) == 0 and writes[2] or 0
  is_older = is_older or counts[index] < writes[2]
end
-- A transaction names no lease. The commands of its handler are executed by now, so its progress must follow them.
if is_older and next(progress.held) then return counts end

-- The records of a handler: [topic, text]. outbox.lua describes the keys.
if progress.sent then
  local clock = redis.call('TIME')
  local written = string.format('%.0f', clock[1] * 1000000 + clock[2])
  local before = redis.call('INCRBY', group .. 'place', #progress.sent) - #progress.sent
  for index, record in ipairs(progress.sent) do
    local place = string.format('%.0f', before + index)
    redis.call('ZADD', group .. 'outbox:' .. record[1], place, place .. ' ' .. written .. ' ' .. record[2])
    redis.call('SADD', group .. 'outbox', record[1])
  end
  if progress.hold then -- [ticket, seconds]
    redis.call('HSET', group .. 'holds', progress.hold[1],
      string.format('%.0f %.0f %.0f', before + 1, before + #progress.sent, written + progress.hold[2] * 1000000))
  end
end

-- Redis runs nothing else during a script, and a partition may have thousands of ranges and failed attempts. So no
-- function here walks one list for each element of another. All lists of [start, stop) are sorted.

-- Join two lists of [start, stop), without overlaps.
local function union(known, more)
  local joined, next_known, next_more = {}, 1, 1
  for _ = 1, #known + #more do
    local offsets = known[next_known]
    if offsets and not (more[next_more] and more[next_more][1] < offsets[1]) then
      next_known = next_known + 1
    else
      offsets = more[next_more]
      next_more = next_more + 1
    end
    local last = joined[#joined]
    if last and offsets[1] <= last[2] then
      last[2] = math.max(last[2], offsets[2])
    else
      joined[#joined + 1] = offsets
    end
  end
  return joined
end

-- A list of [start, stop) without these sorted offsets.
local function without(finished, reopened)
  if not reopened[1] then return finished end
  local left, index = {}, 1
  for _, offsets in ipairs(finished) do
    local start, stop = offsets[1], offsets[2]
    while reopened[index] and reopened[index] < stop do
      if start < reopened[index] then left[#left + 1] = {start, reopened[index]} end
      start = math.max(start, reopened[index] + 1)
      index = index + 1
    end
    if start < stop then left[#left + 1] = {start, stop} end
  end
  return left
end

local function contains(finished, offset)
  local low, high = 1, #finished + 1
  while low < high do -- find the first range that ends after the offset
    local middle = (low + high - (low + high) % 2) / 2
    if finished[middle][2] <= offset then low = middle + 1 else high = middle end
  end
  return finished[low] and finished[low][1] <= offset
end

-- What is known by offset, with what is new, without the offsets that are finished.
local function unfinished(known, more, finished)
  known = cjson.decode(known or '{}')
  for offset, value in pairs(more) do
    local empty = type(value) == 'table' and value[1] == 0 and value[2] == 0 and value[3] == 0 -- a note that says nothing
    if empty then known[offset] = nil else known[offset] = value end
  end
  for offset in pairs(known) do
    if contains(finished, tonumber(offset)) then known[offset] = nil end
  end
  return cjson.encode(known)
end

for partition, new in pairs(progress.partitions) do
  local key = group .. 'partition:' .. partition
  if new.replaced then redis.call('DEL', key) end
  local known = redis.call('HMGET', key, 'finished', 'attempts', 'dead', 'notes', 'epoch', 'finished_with_epoch')
  -- Workers before 0.8 store no epoch. So it has a copy of the finished offsets, and counts only while they are equal.
  local epoch = math.max(new.epoch, known[6] == known[1] and tonumber(known[5]) or -1)
  if new.unfenced and 0 <= new.epoch and new.epoch < epoch then new.finished = {} end -- these records may be lost
  local finished = without(union(cjson.decode(known[1] or '[]'), new.finished), new.reopened)
  local texts = {} -- cjson would round large offsets
  for _, offsets in ipairs(finished) do texts[#texts + 1] = string.format('[%.0f,%.0f]', offsets[1], offsets[2]) end
  local text = '[' .. table.concat(texts, ',') .. ']'
  redis.call('HSET', key, 'finished', text, 'epoch', epoch, 'finished_with_epoch', text,
    'attempts', unfinished(known[2], new.attempts, finished), 'dead', unfinished(known[3], new.dead, finished),
    'notes', unfinished(known[4], new.notes, finished))
  if new.open then redis.call('HSET', key, 'open', new.open) end
end

-- Ids lie in sets of at most 512 integers, which Redis packs into 8 bytes each. A table is a number of such sets; when it is
-- full, or old, the next one begins, as large as the ids of late ask for. Sets expire by themselves.
if #progress.ids > 0 then
  local now = tonumber(redis.call('TIME')[1])
  local tables = cjson.decode(redis.call('GET', group .. 'ids') or '[]')
  while tables[1] and now - tables[1].since > 2 * keep do table.remove(tables, 1) end
  for _, id in ipairs(progress.ids) do
    local newest = tables[#tables]
    if not newest or newest.count >= 400 * newest.sets or now - newest.since > keep / 2 then
      local sets = 64
      while newest and 400 * sets <= newest.count do sets = 4 * sets end
      newest = {number = newest and newest.number + 1 or 0, sets = sets, count = 0, since = now}
      tables[#tables + 1] = newest
    end
    local set = group .. 'ids:' .. newest.number .. ':' .. tonumber(string.sub(id, -9)) % newest.sets
    newest.count = newest.count + redis.call('SADD', set, id)
    redis.call('EXPIRE', set, keep)
  end
  redis.call('SET', group .. 'ids', cjson.encode(tables))
end

for index, writes in ipairs(progress.writes or {}) do
  if progress.partitions[writes[1]] and counts[index] >= writes[2] then -- an older state must not catch up
    redis.call('SET', group .. 'writes:' .. writes[1], string.format('%.0f', counts[index] + 1))
  end
end
return counts
