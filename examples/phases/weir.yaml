pipeline: phases
graph: accept -> generate -> hash -> delete -> answer
roles:
  accept:   {tap: jobs}
  generate: {function: 'phase.py:generate', output: merge}
  hash:     {function: 'phase.py:calculate_hash', output: merge}
  delete:   {function: 'phase.py:delete', output: merge}
  answer:   {sink: result}
