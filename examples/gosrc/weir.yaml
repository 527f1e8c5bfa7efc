# Lists the long identifiers in Go's own source code, each with its length:
#
#	weir up examples/gosrc/weir.yaml --set src=$(go env GOROOT)/src
#	sort -rn examples/gosrc/long-names.txt | uniq -c | sort -rn | head
#
# Every program handles each line independently, so any number of processes can share the work.
pipeline: gosrc
graph: files -> code -> names -> lengths -> out
record-max: 4MiB # one line has 1.4 MB
roles:
  files:   {tap: {glob: '${src}/**/*.go'}}
  code:    {exec: [sed, 's,//.*,,'], nodes: 2} # strips comments
  names:   {exec: [grep, -aoE, '[[:alpha:]_][[:alnum:]_]{15,}'], nodes: 2}
  lengths: {exec: [awk, '{ print length($0), $0 }'], nodes: 2}
  out:     {sink: {file: long-names.txt}}
