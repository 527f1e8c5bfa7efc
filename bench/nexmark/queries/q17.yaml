# prices by auction
pipeline: q17
graph: events -> report -> out
roles:
  events: {tap: {file: events.jsonl}}
  report:
    aggregate:
      by: {auction: 'select(.type == "bid") | .auction', day: '.time[:10]'}
      into:
        bids: count
        low_bids: 'count(select(.price < 10000))'
        middle_bids: 'count(select(.price >= 10000 and .price < 1000000))'
        high_bids: 'count(select(.price >= 1000000))'
        lowest: min(.price)
        highest: max(.price)
        mean: mean(.price)
        total: sum(.price)
  out: {sink: stdout}
