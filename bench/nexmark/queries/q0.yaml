# pass bids through
pipeline: q0
graph: events -> bids -> out
roles:
  events: {tap: {file: events.jsonl}}
  bids: {jq: 'select(.type == "bid") | {auction, bidder, price, time, extra}'}
  out: {sink: stdout}
