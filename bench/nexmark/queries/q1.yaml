# convert prices
pipeline: q1
graph: events -> euros -> out
roles:
  events: {tap: {file: events.jsonl}}
  euros: {jq: 'select(.type == "bid") | {auction, bidder, price: (.price * 0.908), time, extra}'}
  out: {sink: stdout}
