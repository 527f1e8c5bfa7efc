# Counts the requests for each URL. Each web server runs a node, which reads the server's own log.
pipeline: weblogs
graph: log -> count -> report
edges: {log -> count: {by: key, key: field:7}}
roles:
  log:    {tap: {file: access.log}}
  count:  {sh: "awk '{ print $7 }' | sort | uniq -c", mode: whole, nodes: 3}
  report: {sink: {file: urls.txt}}
