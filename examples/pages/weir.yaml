pipeline: pages
graph: accept -> download -> words, links -> collect -> answer, keep
roles:
  accept:   {tap: jobs}
  download: {function: 'pages.py:download', output: merge, requires: [url]}
  words:    {function: 'pages.py:words', requires: [html]}
  links:    {function: 'pages.py:links', requires: [html]}
  collect:  {merge: object}
  answer:   {sink: result}
  keep:     {sink: {directory: results, name: '{header:weir-job}.json'}}
