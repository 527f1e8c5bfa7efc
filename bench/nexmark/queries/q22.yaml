# split URLs
pipeline: q22
graph: events -> bids -> out
roles:
  events: {tap: {file: events.jsonl}}
  bids:
    jq: 'select(.type == "bid") | (.url | split("/")) as $dirs | {auction, bidder, price, channel, dir1: $dirs[3], dir2: $dirs[4], dir3: $dirs[5]}'
  out: {sink: stdout}
