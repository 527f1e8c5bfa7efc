# highest bids
# Up to 100 bids can share the first place.
pipeline: q7
graph: events -> ranks -> highest -> out
roles:
  events: {tap: {file: events.jsonl}}
  ranks:
    aggregate:
      by: {type: 'select(.type == "bid") | .type'}
      window: {size: 10s, time: .time, late: 4s}
      into: {most: max(.price), best: 'top(100; .price; .)'}
  highest: {jq: '.most as $most | .best[] | select(.price == $most) | {auction, price, bidder, time, extra}'}
  out: {sink: stdout}
