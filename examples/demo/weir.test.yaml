tests:
  - name: numbers that end in 7 are dropped
    input:  {numbers: ['6', '7', '17', '70']}
    expect: {logger: ['{"number":6}', '{"number":70}']}
