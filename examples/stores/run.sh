#!/usr/bin/env bash
# Runs the example in a temporary directory, and checks that the table has exactly one row for each order.
#
# Needs Go, bash, awk, grep and python3; takes about 10 seconds.
# Set WEIR=/path/to/weir to use that binary instead of building one.
set -eu
cd "$(dirname "$0")"
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
export XDG_RUNTIME_DIR=$dir/run # keeps the API socket apart from those of your other nodes
mkdir -m 700 "$dir/run"
cp weir.yaml "$dir"
if [ -n "${WEIR:-}" ]; then cp "$WEIR" "$dir/weir"; else go build -o "$dir/weir" ../../cmd/weir; fi
cd "$dir"
./weir up weir.yaml
python3 - <<'PYTHON'
import json, sqlite3
orders = [json.loads(body) for (body,) in sqlite3.connect("orders.db").execute("SELECT body FROM orders")]
assert sorted(o["order"] for o in orders) == list(range(1, 20001)), len(orders)
large = sorted(json.loads(line)["order"] for line in open("billing.txt"))
assert large == sorted(o["order"] for o in orders if o["amount"] >= 990), len(large)
print(f"{len(orders)} orders are in the table, {len(large)} large ones went to billing")
PYTHON
