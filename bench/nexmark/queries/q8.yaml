# new sellers
pipeline: q8
graph: events -> others -> join -> sellers -> out
roles:
  events: {tap: {file: events.jsonl}}
  others: {jq: 'select(.type != "bid")'}
  join:
    aggregate:
      by: {id: '.seller // .id'}
      window: {size: 10s, time: .time, late: 4s}
      into: {names: 'collect(.name | values)', auctions: 'count(.seller | values)'}
  sellers: {jq: 'select(.auctions > 0) | {id, name: .names[], window_start}'}
  out: {sink: stdout}
