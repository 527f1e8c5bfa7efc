tests:
  - name: all orders are stored, and large ones are billed
    input: {made: ['1', '321']}
    expect:
      orders:  ['{"order":1,"amount":919}', '{"order":321,"amount":999}']
      billing: ['{"order":321,"amount":999}']
