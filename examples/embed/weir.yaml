pipeline: embed
project: .
graph: manual -> lines -> long -> embed -> store
roles:
  manual: {tap: {glob: '../../docs/**/*.md'}}
  lines:  {parse: {regex: '(?P<text>.*)'}}
  long:   {jq: 'select(.text | length >= 80)'}
  embed:
    function: 'embed.py:Embed'
    cpus: 1
    batch: {lines: 32}
    output: merge
    under: vector
  store:  {sink: {file: vectors.parquet, columns: {text: text, vector: 'real[]'}}}
