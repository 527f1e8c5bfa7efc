tests:
  - name: each pixel is inverted
    input:  {images: {file: sample.pgm}}
    expect: {out: {file: sample-negative.pgm}}
  - name: a file that is no image is a dead letter
    input:  {images: [hello]}
    expect: {out: [], negative.dead: {count: 1}}
