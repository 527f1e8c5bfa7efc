# Like series.yaml, but both services get each user concurrently, and a merge combines their responses into one object:
#
#	        .-> facebook -.
#	parser -+             +-> merger -> db
#	        '-> twitter --'
pipeline: parallel
graph: parser -> facebook, twitter -> merger -> db
roles:
  parser:   {tap: {file: users.jsonl}}
  facebook: {http: 'http://127.0.0.1:8750/facebook', nodes: 2}
  twitter:  {http: 'http://127.0.0.1:8750/twitter', nodes: 2}
  merger:   {merge: object}
  db:       {sink: {sqlite: {file: parallel.db, table: users, columns: {id: json:id, fb: json:fb, tw: json:tw}}}}
