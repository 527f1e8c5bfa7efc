# Counts how often each word occurs in some texts. run.sh applies it to the documentation. The command
#
#	weir mapreduce --map "tr -s '[:space:]' '\n' | grep ." --key line --reduce 'sort | uniq -c' *.md
#
# does the same without a pipeline file.
pipeline: wordcount
graph: texts -> words -> count -> out
edges:
  words -> count: {by: key, key: line}
roles:
  texts: {tap: {glob: '*.md'}}
  words: {sh: "tr -s '[:space:]' '\n' | grep .", nodes: 2}
  count: {sh: 'sort | uniq -c', mode: whole, nodes: 2}
  out:   {sink: {file: counts.txt}}
