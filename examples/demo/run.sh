#!/usr/bin/env bash
# Runs the demo: numbers flow through slow workers, and the logger is paused for one second
# in every three. Backpressure then holds records upstream, as far back as the tap, so none is lost.
#
# Needs Go, bash, coreutils and Node.js; takes about 20 seconds. Exits 0 if every expected number arrived.
# Set WEIR=/path/to/weir to use that binary instead of building one.
set -eu
cd "$(dirname "$0")"
count=${1:-150}
dir=$(mktemp -d)
running=
trap '[ -z "$running" ] || kill "$running" 2>/dev/null || true; rm -rf "$dir"' EXIT
export XDG_RUNTIME_DIR=$dir/run # keeps the API socket apart from those of your other nodes
mkdir -m 700 "$dir/run"

if [ -n "${WEIR:-}" ]; then cp "$WEIR" "$dir/weir"; else go build -o "$dir/weir" ../../cmd/weir; fi
seq 1 "$count" >"$dir/numbers"
"$dir/weir" up weir.yaml <"$dir/numbers" >"$dir/out" 2>"$dir/log" &
running=$!
until "$dir/weir" pause demo/logger >/dev/null 2>&1; do
  kill -0 "$running" || { cat "$dir/log"; exit 1; }
  sleep 0.1
done
while kill -0 "$running" 2>/dev/null; do
  echo "the logger pauses with $(wc -l <"$dir/out") numbers"
  sleep 1
  "$dir/weir" resume demo/logger || break # the pipeline has finished meanwhile
  sleep 2
  "$dir/weir" pause demo/logger || break
done 2>/dev/null
"$dir/weir" resume demo/logger >/dev/null 2>&1 || true
wait "$running" || { cat "$dir/log"; exit 1; }
running=
seq 1 "$count" | grep -v '7$' | sed 's/.*/{"number":&}/' | sort >"$dir/want"
sort -u "$dir/out" | cmp - "$dir/want"
tail -n +1 "$dir/log"
echo "all $(wc -l <"$dir/want") numbers that were to arrive did"
