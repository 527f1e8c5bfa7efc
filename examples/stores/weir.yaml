# Stores generated orders in a table, as JSON, and also sends the large ones to a second sink:
#
#	weir up examples/stores/weir.yaml
#	sqlite3 examples/stores/orders.db 'SELECT sum(body ->> "amount") FROM orders'
#
# To use another store, replace the sink's line with one of these, and set ${DB_PASSWORD} in the environment:
#
#	orders: {sink: {postgres: {url: 'postgres://weir:${DB_PASSWORD}@db.example/shop', table: orders}}}
#	orders: {sink: {redis: {url: 'redis://:${DB_PASSWORD}@redis.example', stream: orders, maxlen: 1000000}}}
pipeline: stores
graph: |
  made -> order -> orders
  order -> large -> billing
roles:
  made:    {tap: {generate: {records: 20000, size: 40}}}
  order:   {exec: [awk, '{ printf "{\"order\": %d, \"amount\": %d}\n", $1, $1 * 7919 % 1000 }'], nodes: 2}
  orders:  {sink: {sqlite: {file: orders.db, table: orders}}}
  large:   {exec: [grep, '"amount": 99.}']}
  billing: {sink: {sh: 'cat >>billing.txt'}} # or {http: 'https://billing.example/orders'}
