-- Applies one Write of a sink atomically and at most once: appends the stream entries, and updates the dedup set.
-- KEYS: the stream, its writer key, and the dedup set of the source.
-- ARGV: the expected writer token, the next token, the stream's MAXLEN, 'append' or 'replace', and the dedup set update.
-- Then, for each record: its ID (80 hex digits) and its body. A number n after the ID means that |n| more arguments
-- follow, which are field names and values. If n is negative, the body is a file or a document, and is not split into lines.
-- Returns the stored writer token. Any token but the requested next one means that the Write was not applied.
local last = redis.call('GET', KEYS[2]) or ''
if last ~= ARGV[1] then
  return last -- an attempt whose response was lost has applied this Write, or the token is not this sink's
end
-- Redis does not roll back a script when a command fails. So the commands that follow the entries are first run as no-ops:
-- a missing permission or a key of the wrong type then fails the script before its first entry.
redis.call('APPEND', KEYS[3], '')
redis.call('SET', KEYS[2], last)
local i = 6
while i <= #ARGV do
  local id, more = string.sub(ARGV[i], 1, 80), tonumber(string.sub(ARGV[i], 81)) or 0
  local body, from, line = ARGV[i + 1], 1, 0
  while from do
    local nl = more >= 0 and string.find(body, '\n', from, true)
    redis.call('XADD', KEYS[1], 'MAXLEN', '~', ARGV[3], '*', 'id', id, 'line', line, 'body', string.sub(body, from, nl and nl - 1 or -1),
      unpack(ARGV, i + 2, i + 1 + math.abs(more)))
    from, line = nl and nl + 1, line + 1
  end
  i = i + 2 + math.abs(more)
end
redis.call(ARGV[4] == 'replace' and 'SET' or 'APPEND', KEYS[3], ARGV[5])
redis.call('SET', KEYS[2], ARGV[2])
return ARGV[2]
