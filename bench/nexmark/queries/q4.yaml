# mean price by category
pipeline: q4
graph: events -> join -> sales -> means -> out
roles:
  events: {tap: {file: events.jsonl}}
  join:
    aggregate:
      by: {id: 'select(.type != "person") | .auction // .id'}
      into:
        auctions: 'collect(select(.type == "auction") | {category, time, expires})'
        bids: 'collect(select(.type == "bid") | [.price, .time])'
  sales:
    jq: |
      .auctions[] as $a | $a.time as $from | $a.expires as $to | [.bids[] | select(.[1] | . >= $from and . <= $to) | .[0]]
      | max | values | {category: $a.category, price: .}
  means: {aggregate: {by: {category: .category}, into: {mean: mean(.price)}}}
  out: {sink: stdout}
