pipeline: access
graph: |
  log -> fields -> triage -> perurl -> report
  triage.errors -> short -> alerts
roles:
  log:    {tap: {file: access.log}}
  fields: {parse: combined}
  triage: {route: {errors: '.status >= 500'}}
  short:  {jq: '{url, status}'}
  alerts: {sink: {file: alerts.jsonl}}
  perurl: {aggregate: {by: {url: .url}, into: {hits: count, bytes: sum(.bytes)}}}
  report: {sink: stdout}
