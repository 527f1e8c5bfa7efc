#!/usr/bin/env bash
# Runs the example in a temporary directory, and compares the table with one that Python fills from the same file.
#
# Needs Go, bash and python3; takes about 10 seconds.
# Set WEIR=/path/to/weir to use that binary instead of building one.
set -eu
cd "$(dirname "$0")"
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
export XDG_RUNTIME_DIR=$dir/run # keeps the API socket apart from those of your other nodes
mkdir -m 700 "$dir/run"
cp orders.csv schema.sql weir.yaml "$dir"
if [ -n "${WEIR:-}" ]; then cp "$WEIR" "$dir/weir"; else go build -o "$dir/weir" ../../cmd/weir; fi
cd "$dir"
python3 -c 'import sqlite3; sqlite3.connect("orders.db").executescript(open("schema.sql").read())'
./weir up weir.yaml
python3 - <<'PYTHON'
import csv, sqlite3
names = "id, customer, amount, ordered, note"
want = sqlite3.connect(":memory:")
want.executescript(open("schema.sql").read())
with open("orders.csv", newline="") as rows:
    want.executemany(f"INSERT INTO orders ({names}) VALUES (:id, :customer, :amount, :ordered, :note)", csv.DictReader(rows))
find = f"SELECT {names}, typeof(id), typeof(amount) FROM orders ORDER BY id"
got, want = sqlite3.connect("orders.db").execute(find).fetchall(), want.execute(find).fetchall()
assert got == want and len(got) == 5, (got, want)
print(f"{len(got)} rows are in the table, as Python would have put them there")
PYTHON
