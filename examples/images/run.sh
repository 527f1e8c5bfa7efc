#!/usr/bin/env bash
# Runs the example in a temporary directory, and compares its output for 500 images with that of a shell loop.
#
# Needs Go, bash and perl; takes about 10 seconds.
# Set WEIR=/path/to/weir to use that binary instead of building one.
set -eu
cd "$(dirname "$0")"
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
export XDG_RUNTIME_DIR=$dir/run # keeps the API socket apart from those of your other nodes
mkdir -m 700 "$dir/run"
cp weir.yaml negative "$dir"
if [ -n "${WEIR:-}" ]; then cp "$WEIR" "$dir/weir"; else go build -o "$dir/weir" ../../cmd/weir; fi
cd "$dir"
mkdir in want
perl -e 'for $n (1..500) {
  open F, ">in/$n.pgm";
  print F "P5 16 16 255\n", map chr($_ * $n % 256), 0..255;
}'
./weir up weir.yaml
for image in in/*.pgm; do
  name=${image#in/}
  ./negative <"$image" >"want/${name%.pgm}-negative.pgm"
done
diff -r want out
echo "$(ls out | wc -l) images are as the shell makes them"
