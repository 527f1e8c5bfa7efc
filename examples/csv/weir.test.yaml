tests:
  - name: a row may span lines
    input:  {rows: {file: orders.csv}}
    expect: {table: {count: 5, all: '.ordered | startswith("2026-03")'}}
  - name: a quoted comma stays in its field
    input:  {rows: ['id,customer', '2,"Hopper, Grace"']}
    expect: {table: ['{"id":"2","customer":"Hopper, Grace"}']}
