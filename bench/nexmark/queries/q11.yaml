# sessions
pipeline: q11
graph: events -> sessions -> out
roles:
  events: {tap: {file: events.jsonl}}
  sessions:
    aggregate:
      by: {bidder: 'select(.type == "bid") | .bidder'}
      window: {gap: 10s, time: .time, late: 4s}
      into: {bids: count}
  out: {sink: stdout}
