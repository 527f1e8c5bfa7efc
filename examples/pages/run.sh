#!/usr/bin/env bash
# Runs the example in a temporary directory, and submits a job for each page of site/. Then it submits one for a missing page.
#
# Needs Go, bash and python3; takes about 10 seconds.
# Set WEIR=/path/to/weir to use that binary instead of building one.
set -eu
cd "$(dirname "$0")"
dir=$(mktemp -d)
running=
trap '[ -z "$running" ] || kill "$running"; wait; rm -rf "$dir"' EXIT
export XDG_RUNTIME_DIR=$dir/run # keeps the API socket apart from those of your other nodes
mkdir -m 700 "$dir/run"
cp -r weir.yaml pages.py site "$dir"
if [ -n "${WEIR:-}" ]; then cp "$WEIR" "$dir/weir"; else go build -o "$dir/weir" ../../cmd/weir; fi
cd "$dir"
./weir up weir.yaml >log 2>&1 &
running=$!
until ./weir status 2>/dev/null | grep -q '^pages  *running'; do
  kill -0 "$running" || { cat log; exit 1; }
  sleep 0.1
done

# page NAME LENGTH WORDS LINKS: submits a job for a page, and checks its result.
page() {
  local want result
  want="{\"url\":\"file://$dir/site/$1\",\"length\":$2,\"words\":$3,\"links\":$4}"
  result=$(./weir submit pages "{\"url\": \"file://$dir/site/$1\"}" --id "${1%.html}" --wait)
  echo "$result"
  [ "$result" = "$want" ] || { echo "want $want"; exit 1; }
  [ "$(cat "results/${1%.html}.json")" = "$want" ] || { echo "another result is in results/"; exit 1; }
}
page index.html 124 14 2
page about.html 90 9 1
page empty.html 0 0 0

if ./weir submit pages "{\"url\": \"file://$dir/site/none.html\"}" --id none --wait 2>why; then
  echo "a page that is not there has a result"
  exit 1
fi
cat why
grep -q 'failed in role download' why
grep -q 'No such file' why
grep -q 'skipped: words, links, collect, answer, keep' why
[ "$(ls results | wc -l)" = 3 ]
echo "3 pages are counted, and the one that is not there has failed"
