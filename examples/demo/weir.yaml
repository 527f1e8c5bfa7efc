# A chain of slow workers. run.sh pauses and resumes the sink, to show backpressure.
pipeline: demo
graph: numbers -> map -> filter1 -> filter2 -> logger
roles:
  numbers: {tap: stdin, records: line}
  map:     {sh: 'sleep 0.01; sed "s/^/number /"', procs: 1}
  filter1: {sh: 'sleep $(shuf -n 1 -e 0 0.5 1 1.5 2); cat', procs: 10, nodes: 2} # from 0 to 2 s each
  filter2: {exec: [grep, -v, '7$'], nodes: 2}
  logger:  {sink: stdout}
