tests:
  - name: both counts are in the result
    input: {accept: ['{"url":"https://site.example"}']}
    mock:  {download: {reply: '{"html":"See <a>this page</a>"}'}}
    expect:
      answer: ['{"url":"https://site.example","length":20,"words":3,"links":1}']
      keep:   {count: 1}
  - name: a job needs a url
    input:  {accept: ['{}']}
    expect: {answer: [], download.dead: ['{}']}
