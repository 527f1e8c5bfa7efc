#!/usr/bin/env bash
# Runs the command of README.md in a temporary directory, on 100 drawn images and one broken file, and checks the labels.
#
# Needs Go, bash, duckdb, python3, uv, and access to PyPI and Hugging Face; takes about a minute once uv has PyTorch in its cache.
# Set WEIR=/path/to/weir to use that binary instead of building one.
set -eu
cd "$(dirname "$0")"
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
export XDG_RUNTIME_DIR=$dir/run # keeps the API socket apart from those of your other nodes
mkdir -p "$dir/run" "$dir/classify/images"
cp classify.py pyproject.toml uv.lock weir.yaml "$dir/classify"
if [ -n "${WEIR:-}" ]; then cp "$WEIR" "$dir/weir"; else go build -o "$dir/weir" ../../cmd/weir; fi
run=$(sed -n 's/^\$ //p' README.md)
PATH=$dir:$PATH
cd "$dir/classify"

# There are two motifs, so that a label in the wrong row shows.
uv run --quiet --no-project --with pillow python - <<'PYTHON'
from PIL import Image, ImageDraw

for motif in "rings", "stripes":
    image = Image.new("RGB", (400, 300), "white")
    draw = ImageDraw.Draw(image)
    for step in range(0, 400, 40):
        if motif == "rings":
            draw.circle((200, 150), step / 2, outline="red", width=8)
        else:
            draw.rectangle((step, 0, step + 20, 300), fill="black")
    for number in range(50):
        image.save(f"images/{number}-{motif}.jpg")
PYTHON
echo 'not an image' >images/broken.jpg

code=0
$run || code=$?
[ "$code" = 65 ] || { echo "got exit code $code, want 65 for the broken file"; exit 1; }
weir dead list --data-dir data | grep 'the file is not an image'

query="SELECT count(DISTINCT path), count(DISTINCT label), count(DISTINCT (path LIKE '%rings.jpg', label)), bool_and(score BETWEEN 0.001 AND 1)"
got=$(duckdb -csv -noheader -c "$query FROM 'labels*.parquet'")
[ "$got" = 100,2,2,true ] || { echo "got $got, want 100,2,2,true"; exit 1; }
duckdb -c "SELECT label, count(*) AS images FROM 'labels*.parquet' GROUP BY label"
