#!/usr/bin/env bash
# Starts a node without a pipeline file, and three processors that register with it.
# An action passes through two of them, even after one has been killed.
#
# Needs Go, bash, curl and python3; takes about 5 seconds.
# Set WEIR=/path/to/weir to use that binary instead of building one.
set -eu
cd "$(dirname "$0")"
dir=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$dir"' EXIT
export XDG_RUNTIME_DIR=$dir/run # keeps the API socket apart from those of your other nodes
if [ -n "${WEIR:-}" ]; then cp "$WEIR" "$dir/weir"; else go build -o "$dir/weir" ../../cmd/weir; fi
addr=127.0.0.1:${PORT:-7480}

"$dir/weir" start --listen 127.0.0.1:0 --http "$addr" 2>"$dir/log" &
curl -sf --retry 30 --retry-delay 1 --retry-connrefused "$addr/readyz" || { cat "$dir/log"; exit 1; }
WEIR_TOKEN=$("$dir/weir" token create example --can submit)
export WEIR_TOKEN

for name in double inc inc; do
  ./processor.py $name "http://$addr" &
  until curl -sf "$addr/meta" | grep -q "\"id\":\"$!\""; do
    kill -0 $!
    sleep 0.1
  done
done

act() {
  curl -s "$addr/action?wait=1" -H "Authorization: Bearer $WEIR_TOKEN" -d '{"jobs": ["double", "inc"], "data": 20}' | grep '"result":41'
}
act
kill $!
act
curl -s "$addr/action?wait=1" -H "Authorization: Bearer $WEIR_TOKEN" -d '{"jobs": ["inc"], "data": "x", "timeout": 60}' | grep '"state":"failed"'
curl -sf "$addr/meta"
echo "20 was doubled and increased, also after a processor had died"
