tests:
  - name: each image gets one row
    input:
      images: [the first image, the second image]
    mock:
      decode:   {reply: '{"pixels":[[[0,0,0]]]}'}
      classify: {reply: '{"path":"a.jpg","label":"tabby","score":0.5}'}
    expect: {labels: {count: 2, all: '.label == "tabby"'}}
