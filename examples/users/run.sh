#!/usr/bin/env bash
# Runs both pipelines in a temporary directory, and kills a node of each while it runs. Then checks that each user is in
# the table once, with both fields.
#
# Needs Go, bash and python3; takes about 20 seconds for 2000 users. The first argument sets another number.
# Set WEIR=/path/to/weir to use that binary instead of building one.
set -eu
cd "$(dirname "$0")"
count=${1:-2000}
dir=$(mktemp -d)
services=
trap '[ -z "$services" ] || kill "$services"; rm -rf "$dir"' EXIT
export XDG_RUNTIME_DIR=$dir/run # keeps the API socket apart from those of your other nodes
mkdir -m 700 "$dir/run"
cp series.yaml parallel.yaml "$dir"
go build -o "$dir/services" services.go
if [ -n "${WEIR:-}" ]; then cp "$WEIR" "$dir/weir"; else go build -o "$dir/weir" ../../cmd/weir; fi
cd "$dir"
seq -f '{"id":%.0f}' 0 $((count - 1)) >users.jsonl
./services &
services=$!
for pipeline in series parallel; do
  ./weir up $pipeline.yaml --kill-orchestrator 200ms
  python3 - $pipeline.db "$count" <<'PYTHON'
import sqlite3, sys
users = sqlite3.connect(sys.argv[1]).execute("SELECT id, fb, tw FROM users ORDER BY id").fetchall()
assert users == [(n, f"f{n}", f"t{n}") for n in range(int(sys.argv[2]))], (len(users), users[:5])
print(f"{len(users)} users are in the table once, with both fields")
PYTHON
done
