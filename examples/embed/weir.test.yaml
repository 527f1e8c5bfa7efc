tests:
  - name: only a long line gets a vector
    input:
      manual:
        - A heading
        - This sentence is long enough to be worth a vector, because it has more than eighty characters.
    mock:   {embed: {reply: '[0.6,0.8]'}}
    expect: {store: {count: 1, all: '.vector == [0.6, 0.8]'}}
