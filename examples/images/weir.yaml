# Converts 500 images on 4 nodes. Any program that reads an image from stdin and prints another will do, such as
# sh: 'convert - -resize 50% jpg:-' with the name '{stem}.jpg'.
pipeline: images
graph: images -> negative -> out
roles:
  images:   {tap: {glob: 'in/*.pgm'}, records: file}
  negative: {exec: [./negative], nodes: 4}
  out:      {sink: {directory: out, name: '{stem}-negative.pgm'}}
