tests:
  - name: errors become alerts, and the rest is counted
    input: {log: {file: access.log}}
    expect:
      alerts: ['{"time":"2026-10-01T12:00:02Z","url":"/pay","status":503}']
      report:
        - '{"url":"/","hits":2,"bytes":1042,"largest":530}'
        - '{"url":"/cart","hits":1,"bytes":2048,"largest":2048}'
