#!/usr/bin/env bash
# Simulates three web servers on this machine, each with a log and a node, and compares the counts with those of the shell.
#
# Needs Go, bash and awk; takes about 10 seconds.
# Set WEIR=/path/to/weir to use that binary instead of building one.
set -eu
cd "$(dirname "$0")"
dir=$(mktemp -d)
nodes=()
trap 'kill "${nodes[@]}" 2>/dev/null || true; wait; rm -rf "$dir"' EXIT
if [ -n "${WEIR:-}" ]; then cp "$WEIR" "$dir/weir"; else go build -o "$dir/weir" ../../cmd/weir; fi

# server N ARGUMENT...: starts the node of a server in its directory.
server() {
  local home=$dir/$1
  mkdir -p -m 700 "$home/run"
  cp weir.yaml "$home"
  awk -v n="$1" 'BEGIN {
    for (i = 0; i < 1000; i++)
      printf "10.0.%d.%d - - [01/Mar/2026:12:00:00 +0000] \"GET /page/%d HTTP/1.1\" 200 512\n", n, i % 250, i * n % 17
  }' >"$home/access.log"
  (cd "$home" && XDG_RUNTIME_DIR=$home/run exec ../weir start --file weir.yaml --listen 127.0.0.1:0 "${@:2}" >log 2>&1) &
  nodes+=($!)
}
server 1 --role log --role count --role report
until line=$(grep -o 'WEIR_SECRET=.* --join [^ ]*' "$dir/1/log"); do sleep 0.1; done
export WEIR_SECRET=${line%% *}
WEIR_SECRET=${WEIR_SECRET#*=}
server 2 --role log --role count --join "${line##* }"
server 3 --role log --role count --join "${line##* }"

export XDG_RUNTIME_DIR=$dir/1/run
for _ in {1..600}; do
  ! "$dir/weir" status | grep -q '^weblogs  *finished' || break
  sleep 0.1
done
"$dir/weir" status
awk '{ print $7 }' "$dir"/[123]/access.log | sort | uniq -c | sort >"$dir/want"
sort "$dir/1/urls.txt" | cmp - "$dir/want" || { tail -n 20 "$dir"/[123]/log; exit 1; }
echo "$(wc -l <"$dir/want") URLs are counted as the shell counts them"
