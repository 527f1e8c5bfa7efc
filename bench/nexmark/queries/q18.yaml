# last bids
pipeline: q18
graph: events -> latest -> bids -> out
roles:
  events: {tap: {file: events.jsonl}}
  latest:
    aggregate:
      by: {auction: 'select(.type == "bid") | .auction', bidder: .bidder}
      into: {bid: 'max_by([.time, .price]; {auction, bidder, price, channel, url, time, extra})'}
  bids: {jq: .bid}
  out: {sink: stdout}
