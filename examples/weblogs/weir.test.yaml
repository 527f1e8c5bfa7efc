tests:
  - name: requests are counted by URL
    input:
      log:
        - '10.0.0.1 - - [01/Mar/2026:12:00:00 +0000] "GET /a HTTP/1.1" 200 512'
        - '10.0.0.2 - - [01/Mar/2026:12:00:01 +0000] "GET /b HTTP/1.1" 200 512'
        - '10.0.0.3 - - [01/Mar/2026:12:00:02 +0000] "GET /a HTTP/1.1" 304 0'
    expect: {report: {count: 2, all: 'test("^ *(2 /a|1 /b)$")'}} # the padding of uniq differs between systems
