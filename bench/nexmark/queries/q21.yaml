# channel IDs
pipeline: q21
graph: events -> bids -> out
roles:
  events: {tap: {file: events.jsonl}}
  bids:
    jq: |
      select(.type == "bid") | {auction, bidder, price, channel, channel_id: (
        {apple: "0", google: "1", facebook: "2", baidu: "3"}[.channel | ascii_downcase]
        // ("&" + .url | split("&channel_id=")[1] | values | split("&")[0] // ""))}
  out: {sink: stdout}
