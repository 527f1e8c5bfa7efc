#!/usr/bin/env bash
# Runs the command of README.md twice in a temporary directory. It kills the first run, and checks the vectors of the second.
#
# Needs Go, bash, duckdb, jq, python3, uv, and access to PyPI and Hugging Face; takes about a minute.
# Set WEIR=/path/to/weir to use that binary instead of building one.
set -eu
cd "$(dirname "$0")"
dir=$(mktemp -d)
running=
trap '[ -z "$running" ] || kill "$running" || true; wait; rm -rf "$dir"' EXIT
export XDG_RUNTIME_DIR=$dir/run # keeps the API socket apart from those of your other nodes
mkdir -p "$dir/run" "$dir/examples/embed" "$dir/docs"
cp .python-version embed.py pyproject.toml uv.lock weir.yaml "$dir/examples/embed"
cp -r ../../docs/reference "$dir/docs"
if [ -n "${WEIR:-}" ]; then cp "$WEIR" "$dir/weir"; else go build -o "$dir/weir" ../../cmd/weir; fi
run=$(sed -n 's/^\$ //p' README.md)
PATH=$dir:$PATH
cd "$dir/examples/embed"

# The copy of the function also logs a line for each document.
cat >>embed.py <<'PYTHON'
class Embed(Embed):
    def __call__(self, docs):
        with open("calls.log", "a") as log:
            log.write("\n" * len(docs))
        return super().__call__(docs)
PYTHON
touch calls.log
lines=$(find "$dir/docs" -name '*.md' -exec cat {} + | jq -R 'select(length >= 80)' | wc -l)

$run &
running=$!
until [ "$(wc -l <calls.log)" -ge $((lines / 2)) ]; do
  kill -0 "$running"
  sleep 0.1
done
kill -9 "$running"
wait "$running" || running=
before=$(wc -l <calls.log)
$run

got=$(duckdb -csv -noheader -c "SELECT count(*), bool_and(len(vector) = 384 AND abs(list_dot_product(vector, vector) - 1) < 0.001) FROM 'vectors*.parquet'")
[ "$got" = "$lines,true" ] || { echo "got $got, want $lines,true"; exit 1; }
repeated=$(($(wc -l <calls.log) - lines))
echo "$lines lines have one vector each; $repeated of the $before calls before the kill were repeated"
[ "$repeated" -lt "$before" ]
