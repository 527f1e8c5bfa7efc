# hot auctions
# Up to 100 auctions can share the first place.
pipeline: q5
graph: events -> counts -> ranks -> hottest -> out
roles:
  events: {tap: {file: events.jsonl}}
  counts:
    aggregate:
      by: {auction: 'select(.type == "bid") | .auction'}
      window: {size: 10s, step: 2s, time: .time, late: 4s}
      into: {bids: count}
  ranks:
    aggregate:
      window: {size: 2s, time: .window_start}
      into: {most: max(.bids), best: 'top(100; [.bids, .auction]; {auction, bids})'}
  hottest: {jq: '.most as $most | {window_start} + (.best[] | select(.bids == $most))'}
  out: {sink: stdout}
