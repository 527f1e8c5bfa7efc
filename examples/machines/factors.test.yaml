tests:
  - name: each number gets its prime factors
    input:  {numbers: ['12', '13']}
    expect: {out: ['12: 2 2 3', '13: 13']}
