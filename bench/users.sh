#!/usr/bin/env bash
# Looks up a number of users (default: 500,000) at two endpoints, merges the answers, and stores them in Postgres. It runs 23 nodes on
# loopback, checks the table, and prints the time, the share of redelivered records, the Raft terms and the peak memory of each node.
# make bench-users runs it; it needs Linux, chrt, nginx and jq.
set -eu
users=${1:-500000}
port=${BENCH_PORT:-17400} # It uses this one for nginx, and the next for the first node.
dir=$(mktemp -d)
declare -A pids
trap 'kill "${pids[@]}" 2>/dev/null; wait; rm -rf "$dir"' EXIT
cd "$dir"

seq -f '{"id":%.0f}' "$users" >users.jsonl
cat >weir.yaml <<END
pipeline: users
graph: read -> score, place -> both -> store
roles:
  read:  {tap: {file: users.jsonl}}
  score: {http: 'http://127.0.0.1:$port/score', output: merge}
  place: {http: 'http://127.0.0.1:$port/place', output: merge}
  both:  {merge: object}
  store: {sink: {postgres: {url: '\${BENCH_POSTGRES}', table: weir_bench_users, columns: {n: json:id, score: json:score, city: json:city}}}}
END
cat >nginx.conf <<END
daemon off; master_process off; pid nginx.pid; error_log stderr;
events { worker_connections 2000; }
http {
  access_log off; keepalive_requests 100000000;
  client_body_temp_path nginx; proxy_temp_path nginx; fastcgi_temp_path nginx; uwsgi_temp_path nginx; scgi_temp_path nginx;
  server { listen 127.0.0.1:$port; location /score { return 200 '{"score":17}'; } location /place { return 200 '{"city":"Porto"}'; } }
}
END
ulimit -n 4096
nginx -p "$dir" -e stderr -c "$dir/nginx.conf" &
pids[nginx]=$!
psql -q "$BENCH_POSTGRES" -c 'drop table if exists weir_bench_users'
(umask 077; weir cluster secret >secret)

# The nodes outnumber the cores. So each runs one thread at a time, and does not preempt another when it wakes.
node() {
  GOMAXPROCS=1 chrt --batch 0 weir start --id "$1" --role "$2" --file weir.yaml --socket "$dir/$1.sock" \
    --secret-file secret --log-level warn "${@:3}" &
  pids[$1]=$!
}
# await polls the status until a filter of jq is true. A node that has ended is an error.
await() {
  until [ "$(weir status --json --addr "unix:$dir/store-1.sock" 2>/dev/null | jq "$1")" = true ]; do
    for pid in "${pids[@]}"; do kill -0 "$pid"; done
    sleep 2
  done
}
join=(--listen 127.0.0.1:0 --join "127.0.0.1:$((port + 1))")
node store-1 both,store --listen "127.0.0.1:$((port + 1))"
node store-2 both,store "${join[@]}"
for i in {1..10}; do
  node "score-$i" score "${join[@]}"
  node "place-$i" place "${join[@]}"
done
await '.nodes | length == 22'
began=$SECONDS
node read read "${join[@]}"
await '.pipelines[0].state | . == "finished" or . == "failed"'
took=$((SECONDS - began))

right=$(psql -Atq "$BENCH_POSTGRES" -c "select count(*), count(distinct n) filter (where score::int = 17 and city = 'Porto') from weir_bench_users" \
  -c 'drop table weir_bench_users')
[ "$right" = "$users|$users" ] || { echo "users.sh: of $users users, the table has rows|right users: $right" >&2; exit 1; }
echo "$users users took $took s."
# The share is relative to the users, although each user crosses five edges. Raft's first election is for term 2.
weir status --json --addr "unix:$dir/store-1.sock" | jq -r --argjson users "$users" '
  ([.edges[].redelivered_total] | add) as $redelivered |
  "Redelivered: \($redelivered) records, \($redelivered / $users * 10000 | round / 100) % of the users.",
  "Raft terms: \(.term - 1), ending with term \(.term)."'
printf '| node | peak RSS |\n|---|---|\n'
for name in "${!pids[@]}"; do
  awk -v name="$name" 'name != "nginx" && /^VmHWM/ { printf "| %s | %d MiB |\n", name, $2 / 1024 }' "/proc/${pids[$name]}/status"
done | sort -V
