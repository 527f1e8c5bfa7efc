# calculations
pipeline: q14
graph: events -> bids -> out
roles:
  events: {tap: {file: events.jsonl}}
  bids:
    jq: |
      select(.type == "bid") | (.price * 0.908) as $euros | select($euros > 1000000 and $euros < 50000000)
      | (.time[11:13] | tonumber | if . >= 8 and . <= 18 then "day" elif . <= 6 or . >= 20 then "night" else "other" end) as $part
      | {auction, bidder, price: $euros, part: $part, time, extra, cs: (.extra | split("c")[1:] | length)}
  out: {sink: stdout}
