tests:
  - name: a long word goes to both files
    input: {lines: [against antidisestablishmentarianism]}
    expect:
      out:  [AGAINST, ANTIDISESTABLISHMENTARIANISM]
      long: [ANTIDISESTABLISHMENTARIANISM]
      said: []
  - name: a line without words is a dead letter
    input:  {lines: [1 2 3]}
    expect: {out: [], words.dead: [1 2 3]}
