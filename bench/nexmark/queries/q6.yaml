# moving mean by seller
# Each sale is averaged with the ten before it. collect sorts, so the first valid bid wins.
pipeline: q6
graph: events -> join -> sales -> sellers -> means -> out
roles:
  events: {tap: {file: events.jsonl}}
  join:
    aggregate:
      by: {id: 'select(.type != "person") | .auction // .id'}
      into:
        auctions: 'collect(select(.type == "auction") | {seller, time, expires})'
        bids: 'collect(select(.type == "bid") | [-.price, .time])'
  sales:
    jq: |
      .id as $id | .auctions[] as $a | $a.time as $from | $a.expires as $to | [.bids[] | select(.[1] | . >= $from and . <= $to)]
      | first | values | {id: $id, seller: $a.seller, price: -.[0], time: .[1]}
  sellers: {aggregate: {by: {seller: .seller}, into: {sales: 'collect([.time, .id, .price])'}}}
  means:
    jq: |
      .seller as $seller | [.sales[][2]] | range(length) as $i
      | .[([$i - 10, 0] | max):$i + 1] | {seller: $seller, mean: (add / length)}
  out: {sink: stdout}
