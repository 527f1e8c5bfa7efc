# A chain of slow workers. run.sh pauses and resumes the sink, to show backpressure.
pipeline: demo
graph: numbers -> map -> filter1 -> filter2 -> logger
roles:
  numbers: {tap: stdin, records: line}
  map:     {function: 'workers.mjs:map', procs: 1, capacity: 1}
  filter1: {function: 'workers.mjs:delay', procs: 1, capacity: 10, nodes: 2}
  filter2: {function: 'workers.mjs:dropSevens', procs: 1, nodes: 2}
  logger:  {sink: stdout}
