#!/usr/bin/env bash
# Fetches the libraries of the page from npm, at these versions. Needs npm.
# Browsers know no packages, so imports get the names of files.
set -eu
cd "$(dirname "$0")"
tmp=$(mktemp -d)
trap 'rm -r "$tmp"' EXIT

# take PACKAGE FILE TO: writes a file of a package to static/lib, and its licence to LICENSES.txt.
take() {
  mkdir "$tmp/p"
  tar xz -C "$tmp/p" --strip-components 1 -f "$tmp/$(npm pack --silent --pack-destination "$tmp" "$1")"
  sed -E 's#"preact"#"./preact.js"#; s#"preact/hooks"#"./hooks.js"#; s#"@preact/signals-core"#"./core.js"#g; s#//\# sourceMappingURL=.*##' \
    "$tmp/p/$2" >"static/lib/$3"
  {
    echo "== $3 is of $1"
    echo
    if cmp -s "$tmp/p/LICENSE" "$tmp/LICENSE"; then echo "The same licence as above."; else cat "$tmp/p/LICENSE"; fi
    echo
  } >>static/lib/LICENSES.txt
  cp "$tmp/p/LICENSE" "$tmp/LICENSE"
  mv "$tmp/p" "$tmp/$3"
}

rm -f static/lib/*
take preact@11.3.0 dist/preact.mjs preact.js
take preact@11.3.0 hooks/dist/hooks.mjs hooks.js
take htm@3.1.1 dist/htm.mjs htm.js
take @preact/signals-core@1.14.5 dist/signals-core.mjs core.js
take @preact/signals@2.11.4 dist/signals.mjs signals.js
take uplot@1.6.32 dist/uPlot.iife.min.js uplot.js
echo 'export default uPlot;' >>static/lib/uplot.js
cp "$tmp/uplot.js/dist/uPlot.min.css" static/lib/uplot.css

# Only the tests use it: it looks for what keeps people from reading the page.
npm pack --silent --pack-destination "$tmp" axe-core@4.14.1 >/dev/null
tar xz -C testdata --strip-components 1 -f "$tmp"/axe-core-*.tgz package/axe.min.js package/LICENSE
mv testdata/LICENSE testdata/axe.LICENSE
