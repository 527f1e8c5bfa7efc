# select auctions
pipeline: q2
graph: events -> some -> out
roles:
  events: {tap: {file: events.jsonl}}
  some: {jq: 'select(.type == "bid" and .auction % 123 == 0) | {auction, price}'}
  out: {sink: stdout}
