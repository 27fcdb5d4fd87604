-- The equivalent of SOJOURN.INSPECT (without arguments) and SOJOURN.CAS (with arguments) for a Redis server.
--
-- KEYS[2] is a receipt that counts the writes to KEYS[1]. After a crash, it distinguishes a write that never arrived
-- from one that a logout has deleted since.
local key, receipt = KEYS[1], KEYS[2]
local RECEIPT_TTL_SECONDS = 30 * 86400

local kind = redis.call('TYPE', key).ok
local ttl = redis.call('PTTL', key)
local items = {}
if kind == 'string' then
  items = { redis.call('GET', key) }
elseif kind == 'hash' then
  items = redis.call('HGETALL', key)
elseif kind == 'set' then
  items = redis.call('SMEMBERS', key)
elseif kind == 'zset' then
  items = redis.call('ZRANGE', key, 0, -1, 'WITHSCORES')
end
local digests = { kind }
for index, item in ipairs(items) do
  digests[index + 1] = redis.sha1hex(item)
end
local digest = redis.sha1hex(table.concat(digests))

if #ARGV == 0 then
  local reply = { kind, digest .. ttl, redis.call('GET', receipt) or '0', ttl }
  for index, item in ipairs(items) do
    reply[index + 4] = item
  end
  return reply
end

-- The version is the digest followed by the TTL, which may only have counted down since.
local old_ttl = tonumber(ARGV[1]:sub(#digest + 1))
if ARGV[1]:sub(1, #digest) ~= digest or ttl > old_ttl or (ttl < 0) ~= (old_ttl < 0) then
  return 0
end
redis.call('INCR', receipt)
redis.call('EXPIRE', receipt, RECEIPT_TTL_SECONDS)

local new_kind = ARGV[3]
if new_kind == 'string' then
  redis.call('SET', key, ARGV[4])
elseif new_kind then
  if new_kind ~= kind then
    redis.call('DEL', key)
    items = {}
  end
  -- Add before removing, so that the key is never empty, which would emit a `del` event.
  local step = new_kind == 'set' and 1 or 2
  local remove = ({ hash = 'HDEL', set = 'SREM', zset = 'ZREM' })[new_kind]
  local wanted = {}
  for index = 4, #ARGV, step do
    wanted[ARGV[index]] = true
    if new_kind == 'zset' then
      redis.call('ZADD', key, ARGV[index + 1], ARGV[index])
    else
      redis.call(new_kind == 'hash' and 'HSET' or 'SADD', key, unpack(ARGV, index, index + step - 1))
    end
  end
  for index = 1, #items, step do
    if not wanted[items[index]] then
      redis.call(remove, key, items[index])
    end
  end
end
if ARGV[2] == 'PERSIST' then
  redis.call('PERSIST', key)
elseif ARGV[2] ~= 'KEEPTTL' then
  redis.call('PEXPIRE', key, ARGV[2])
elseif ttl >= 0 then
  redis.call('PEXPIRE', key, ttl)
end
return 1
