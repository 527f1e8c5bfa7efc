# local sellers
pipeline: q3
graph: events -> local -> join -> pairs -> out
roles:
  events: {tap: {file: events.jsonl}}
  local:
    jq: 'select(.type == "auction" and .category == 10 or .type == "person" and (.state | IN("OR", "ID", "CA")))'
  join:
    aggregate:
      by: {seller: '.seller // .id'}
      into:
        people: 'collect(select(.type == "person") | {name, city, state})'
        auctions: 'collect(select(.type == "auction") | .id)'
  pairs: {jq: '.people[] + {id: .auctions[]}'}
  out: {sink: stdout}
