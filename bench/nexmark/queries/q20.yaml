# bids with their auction
pipeline: q20
graph: events -> join -> pairs -> out
roles:
  events: {tap: {file: events.jsonl}}
  join:
    aggregate:
      by: {id: 'select(.type != "person") | .auction // .id'}
      into:
        auctions: 'collect(select(.type == "auction" and .category == 10))'
        bids: 'collect(select(.type == "bid") | [.bidder, .price, .channel, .url, .time, .extra])'
  pairs:
    jq: |
      (.auctions[] | {item, description, initial, reserve, opened: .time, expires, seller, category, auction_extra: .extra}) as $a
      | .id as $id | .bids[] | {auction: $id, bidder: .[0], price: .[1], channel: .[2], url: .[3], time: .[4], extra: .[5]} + $a
  out: {sink: stdout}
