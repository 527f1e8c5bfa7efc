# side input
pipeline: q13
graph: events -> bids -> side -> flat -> out
roles:
  events: {tap: {file: events.jsonl}}
  bids: {jq: 'select(.type == "bid") | {auction, bidder, price, time}'}
  side: {lookup: {file: side.csv, csv: true, key: .key, match: '.auction % 10000', into: side}}
  flat: {jq: 'select(.side) | {auction, bidder, price, time, value: .side.value}'}
  out: {sink: stdout}
