pipeline: access
graph: |
  log -> fields -> triage -> perurl -> report
  triage.errors -> short -> alerts
roles:
  log:    {tap: {file: access.log}}
  fields: {parse: combined}
  triage: {route: {errors: '.status >= 500'}}
  short:  {jq: '{time, url, status}'}
  perurl:
    aggregate:
      by:   {url: .url}
      into: {hits: count, bytes: sum(.bytes), largest: max(.bytes)}
  report: {sink: {file: report.jsonl}}
  alerts: {sink: {file: alerts.jsonl}}
