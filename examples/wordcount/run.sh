#!/usr/bin/env bash
# Counts the words of the documentation in three ways, and compares the counts with those of the shell: with a pipeline file, with
# mapreduce in one process, and with mapreduce on two nodes that accept shipped commands.
#
# Needs Go and bash; takes about 10 seconds.
# Set WEIR=/path/to/weir to use that binary instead of building one.
set -eu
cd "$(dirname "$0")"
dir=$(mktemp -d)
nodes=()
trap 'kill "${nodes[@]}" 2>/dev/null || true; wait; rm -rf "$dir"' EXIT
export XDG_RUNTIME_DIR=$dir/run # keeps the API socket apart from those of your other nodes
mkdir -m 700 "$dir/run"
cp weir.yaml ../../docs/*.md "$dir"
if [ -n "${WEIR:-}" ]; then cp "$WEIR" "$dir/weir"; else go build -o "$dir/weir" ../../cmd/weir; fi
cd "$dir"

# equal FILE: checks that the counts in FILE equal those of the shell.
equal() { sort "$1" | cmp - want; }
words="tr -s '[:space:]' '\n' | grep ."
cat ./*.md | sh -c "$words" | sort | uniq -c | sort >want

./weir up weir.yaml
equal counts.txt
./weir mapreduce --map "$words" --key line --reduce 'sort | uniq -c' ./*.md >here.txt
equal here.txt

(umask 077; ./weir cluster secret >key)
./weir start --id one --secret-file key --listen 127.0.0.1:0 --allow-exec 2>log &
nodes+=($!)
until address=$(grep -o '127.0.0.1:[0-9]*' log | head -n 1) && [ -n "$address" ]; do sleep 0.1; done
./weir start --id two --secret-file key --listen 127.0.0.1:0 --allow-exec --join "$address" 2>>log &
nodes+=($!)
until ./weir status --addr "unix:$dir/run/weir/one.sock" | grep -q '^two  *alive'; do sleep 0.1; done
./weir mapreduce --secret-file key --join "$address" --workers 2 --map "$words" --key line --reduce 'sort | uniq -c' ./*.md >there.txt
equal there.txt
echo "$(wc -l <want) words are counted as the shell counts them"
