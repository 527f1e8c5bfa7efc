tests:
  - name: both answers become one row
    input: {parser: ['{"id":7}']}
    mock:
      facebook: {reply: '{"id":7,"fb":"f7"}'}
      twitter:  {reply: '{"id":7,"tw":"t7"}'}
    expect: {db: ['{"id":7,"fb":"f7","tw":"t7"}']}
