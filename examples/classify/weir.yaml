pipeline: classify
project: .
graph: images -> decode -> classify -> labels
roles:
  images: {tap: {glob: 'images/**/*.{jpg,jpeg,png}'}, records: file}
  decode: {function: 'classify.py:decode', output: merge}
  classify:
    function: 'classify.py:Classify'
    procs: 1  # With GPUs, write gpus: 1 instead, which starts a process for each.
    batch: {lines: 64}
    input: numpy
  labels: {sink: {file: labels.parquet}}
