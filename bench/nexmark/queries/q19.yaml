# top ten bids
pipeline: q19
graph: events -> ranks -> bids -> out
roles:
  events: {tap: {file: events.jsonl}}
  ranks:
    aggregate:
      by: {auction: 'select(.type == "bid") | .auction'}
      into: {best: 'top(10; [.price, .time, .bidder]; {auction, bidder, price, channel, url, time, extra})'}
  bids: {jq: '.best | to_entries[] | .value + {rank: (.key + 1)}'}
  out: {sink: stdout}
