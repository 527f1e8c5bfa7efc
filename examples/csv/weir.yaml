# Loads CSV rows into a table with typed columns. Create the table first: sqlite3 orders.db <schema.sql
pipeline: orders
graph: rows -> table
roles:
  rows: {tap: {file: orders.csv}}
  table:
    sink:
      sqlite:
        file: orders.db
        table: orders
        columns: {id: json:id, customer: json:customer, amount: json:amount, ordered: json:ordered, note: json:note}
