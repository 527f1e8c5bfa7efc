pipeline: replayed
graph: in -> work -> sort -> out
roles:
  in:   {tap: {file: in.txt}}
  work: {exec: [cat], mode: line}
  sort: {exec: [sort], mode: whole}
  out:  {sink: {file: out.txt}}
tests:
  - {name: sorts, input: {in: [b, a]}, expect: {out: [a, b]}}
