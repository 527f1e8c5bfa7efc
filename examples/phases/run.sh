#!/usr/bin/env bash
# Runs the example in a temporary directory. One job creates, hashes and deletes a file. Another has no file, so it fails.
#
# Needs Go, bash, coreutils and python3; takes about 10 seconds.
# Set WEIR=/path/to/weir to use that binary instead of building one.
set -eu
cd "$(dirname "$0")"
dir=$(mktemp -d)
running=
trap '[ -z "$running" ] || kill "$running"; wait; rm -rf "$dir"' EXIT
export XDG_RUNTIME_DIR=$dir/run # keeps the API socket apart from those of your other nodes
mkdir -m 700 "$dir/run"
cp weir.yaml phase.py "$dir"
if [ -n "${WEIR:-}" ]; then cp "$WEIR" "$dir/weir"; else go build -o "$dir/weir" ../../cmd/weir; fi
cd "$dir"
./weir up weir.yaml --data-dir data >log 2>&1 &
running=$!
until ./weir status 2>/dev/null | grep -q '^phases  *running'; do
  kill -0 "$running" || { cat log; exit 1; }
  sleep 0.1
done

result=$(./weir submit phases '{"size": 10}' --id first --wait)
echo "$result"
hash=$(python3 -c 'import uuid; print("\n".join(str(uuid.uuid5(uuid.NAMESPACE_DNS, str(n))) for n in range(10)), end="")' | sha1sum)
file=$dir/first.txt
want="{\"size\":10,\"file_path\":\"$file\",\"bytes\":369,\"hash\":\"${hash%% *}\",\"deleted_path\":\"$file\"}"
[ "$result" = "$want" ] || { echo "want $want"; exit 1; }
[ ! -e "$file" ] || { echo "$file is still there"; exit 1; }

if ./weir submit phases '{}' --wait 2>why; then
  echo "a job without a file has a result"
  exit 1
fi
cat why
grep -q 'failed in role delete, attempt 3: .*Traceback' why
grep -q 'file already deleted: None' why
for _ in $(seq 300); do # the dead letter is stored a moment after the job has failed
  ./weir dead list | grep phases/delete && break
  sleep 0.1
done >letters
grep phases/delete letters
echo "a file was made, hashed and deleted, and the job without one is a dead letter"
