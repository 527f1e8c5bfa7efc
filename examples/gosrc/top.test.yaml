tests:
  - name: long names are counted, except in comments
    input:  {files: ['err := ErrUnexpectedNewline // not ErrUnexpectedComment', 'return ErrUnexpectedNewline']}
    expect: {out: [2 ErrUnexpectedNewline]}
