-- Give leases back that are still held. KEYS[1]: what the group's keys begin with. ARGV: name, token, name, token …
for place = 1, #ARGV, 2 do
  local holder = KEYS[1] .. 'holder:' .. ARGV[place]
  if string.match(redis.call('GET', holder) or '', '^%d+') == ARGV[place + 1] then
    redis.call('DEL', holder, KEYS[1] .. 'lease:' .. ARGV[place])
  end
end
