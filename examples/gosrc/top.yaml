# Prints the most frequent long identifiers in Go's own source code. This is the first command of the README:
#
#	weir up examples/gosrc/top.yaml --set src="$(go env GOROOT)/src" --kill-orchestrator 100ms
#
# The first two programs handle each line independently, so several nodes share their work. The last one needs all
# lines. With LC_ALL=C, they treat the text as bytes on every system.
pipeline: top
graph: files -> code -> names -> count -> out
record-max: 4MiB # one line has 1.4 MB
roles:
  files: {tap: {glob: '${src}/**/*.go', exclude: testdata}}
  code:  {exec: [sed, 's,//.*,,'], env: {LC_ALL: C}, nodes: 2} # strips comments
  names: {exec: [grep, -aoE, '[[:alpha:]_][[:alnum:]_]{15,}'], env: {LC_ALL: C}, nodes: 2}
  count: {sh: "sort | uniq -c | sort -rn | awk 'NR <= 5 { print $1, $2 }'", env: {LC_ALL: C}, mode: whole}
  out:   {sink: stdout}
