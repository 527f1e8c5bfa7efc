# Two slow services add a field each to every user, one after the other. parallel.yaml calls both concurrently.
#
#	seq -f '{"id":%.0f}' 0 1999 >examples/users/users.jsonl
#	go run ./examples/users &
#	weir up examples/users/series.yaml
#	sqlite3 examples/users/series.db 'SELECT id, fb, tw FROM users LIMIT 5'
#
# Each run adds its rows to the table, so remove series.db before the next one.
pipeline: series
graph: parser -> facebook -> twitter -> db
roles:
  parser:   {tap: {file: users.jsonl}}
  facebook: {http: 'http://127.0.0.1:8750/facebook', nodes: 2}
  twitter:  {http: 'http://127.0.0.1:8750/twitter', nodes: 2}
  db:       {sink: {sqlite: {file: series.db, table: users, columns: {id: json:id, fb: json:fb, tw: json:tw}}}}
