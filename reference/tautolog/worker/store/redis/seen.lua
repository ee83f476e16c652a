-- Answer the places of those ids that are known, counted from 1. KEYS[1]: what the group's keys begin with. ARGV[1]: ids as JSON.
local group, seen = KEYS[1], {}
local tables = cjson.decode(redis.call('GET', group .. 'ids') or '[]')
for place, id in ipairs(cjson.decode(ARGV[1])) do
  for _, one in ipairs(tables) do
    local set = group .. 'ids:' .. one.number .. ':' .. tonumber(string.sub(id, -9)) % one.sets
    if redis.call('SISMEMBER', set, id) == 1 then
      seen[#seen + 1] = place
      break
    end
  end
end
return seen
