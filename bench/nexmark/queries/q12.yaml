# counts by the clock
# The periods differ from run to run, so only their sums can be compared.
pipeline: q12
graph: events -> periods -> sums -> out
roles:
  events: {tap: {file: events.jsonl}}
  periods:
    aggregate: {by: {bidder: 'select(.type == "bid") | .bidder'}, into: {bids: count}}
    every: 10s
  sums: {aggregate: {by: {bidder: .bidder}, into: {bids: sum(.bids)}}}
  out: {sink: stdout}
