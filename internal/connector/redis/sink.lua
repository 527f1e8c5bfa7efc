-- A Write of a sink, once: entries of a stream and what was seen with them.
-- KEYS: the stream, its writer, what was seen of the source.
-- ARGV: the writer before and after, how many entries to keep, how to keep what was seen, that;
-- then the ID and the body of each record; where a number is behind the ID, so many names and values of further
-- fields follow. A body whose number is below 0 is a file, and is not cut into lines.
-- Returns the writer after; it is another than asked for where nothing was done.
local last = redis.call('GET', KEYS[2]) or ''
if last ~= ARGV[1] then
  return last -- done by a try whose answer was lost, or not ours to do
end
-- Redis keeps what a script wrote before one of its commands failed. So the commands that follow the entries are tried first,
-- in a way that changes nothing: a missing right or a key of another type then fails the script before its first entry.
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
