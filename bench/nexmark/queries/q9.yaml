# winning bids
# collect sorts, so the first valid bid wins.
pipeline: q9
graph: events -> join -> winners -> out
roles:
  events: {tap: {file: events.jsonl}}
  join:
    aggregate:
      by: {id: 'select(.type != "person") | .auction // .id'}
      into:
        auctions: 'collect(select(.type == "auction") | del(.type))'
        bids: 'collect(select(.type == "bid") | [-.price, .time, .bidder, .extra])'
  winners:
    jq: |
      .auctions[] as $a | $a.time as $from | $a.expires as $to | [.bids[] | select(.[1] | . >= $from and . <= $to)]
      | first | values | $a + {auction: $a.id, bidder: .[2], price: -.[0], bid_time: .[1], bid_extra: .[3]}
  out: {sink: stdout}
