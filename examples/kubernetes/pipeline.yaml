# The pipeline of all pods. It stores and prints the errors of an access log. docs/reference/operations/kubernetes.md explains this example.
apiVersion: v1
kind: ConfigMap
metadata:
  name: weir-pipeline
  labels: {app.kubernetes.io/name: weir}
data:
  weir.yaml: |
    pipeline: errors
    graph: log -> fields -> failed -> store, print
    roles:
      log:    {tap: put}
      fields: {parse: combined}
      failed: {jq: 'select(.status >= 500) | {time, url, status}'}
      store:  {sink: {file: '/var/lib/weir/errors-{node}.jsonl'}}
      print:  {sink: stdout}
    edges:
      # With a key, a redelivered line returns to the same server, whose file drops it.
      failed -> store: {by: key, key: json:url}
