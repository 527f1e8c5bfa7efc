# distinct by day
pipeline: q15
graph: events -> report -> out
roles:
  events: {tap: {file: events.jsonl}}
  report:
    aggregate:
      by: {day: 'select(.type == "bid") | .time[:10]'}
      into:
        bids: count
        low_bids: 'count(select(.price < 10000))'
        middle_bids: 'count(select(.price >= 10000 and .price < 1000000))'
        high_bids: 'count(select(.price >= 1000000))'
        bidders: distinct(.bidder)
        low_bidders: 'distinct(select(.price < 10000) | .bidder)'
        middle_bidders: 'distinct(select(.price >= 10000 and .price < 1000000) | .bidder)'
        high_bidders: 'distinct(select(.price >= 1000000) | .bidder)'
        auctions: distinct(.auction)
        low_auctions: 'distinct(select(.price < 10000) | .auction)'
        middle_auctions: 'distinct(select(.price >= 10000 and .price < 1000000) | .auction)'
        high_auctions: 'distinct(select(.price >= 1000000) | .auction)'
  out: {sink: stdout}
