tests:
  - name: long names count, except in comments
    input:  {files: ['err := ErrUnexpectedNewline // not ErrUnexpectedComment']}
    expect: {out: [20 ErrUnexpectedNewline]}
