tests:
  - name: words are counted across lines
    input:  {texts: [to be or, '  not to be']}
    expect: {out: {count: 4, all: 'test("^ *(2 to|2 be|1 or|1 not)$")'}} # the padding of uniq differs between systems
