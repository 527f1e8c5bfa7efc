# partitioned CSV
pipeline: q10
graph: events -> bids -> out
roles:
  events: {tap: {file: events.jsonl}}
  bids: {jq: 'select(.type == "bid") | {auction, bidder, price, time, extra, day: .time[:10], minute: .time[11:16]}'}
  out: {sink: {file: 'out/day={json:day}/minute={json:minute}/bids.csv', csv: true}}
