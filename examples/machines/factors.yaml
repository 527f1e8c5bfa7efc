# Computes the prime factors of numbers, on any number of machines. run.sh simulates five.
pipeline: factors
graph: numbers -> factor -> out
roles:
  numbers: {tap: {file: numbers.txt}}
  factor:  {exec: [factor]}
  out:     {sink: {file: factors.txt}}
