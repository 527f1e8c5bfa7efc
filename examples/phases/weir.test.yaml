tests:
  - name: a file is made, hashed and deleted
    input:  {accept: ['{"size":10}']}
    expect: {answer: {count: 1, all: '.bytes == 369 and (.hash | length) == 40 and .deleted_path == .file_path'}}
  - name: a job without a file fails in the last phase
    input:  {accept: ['{}']}
    expect: {answer: [], delete.dead: ['{}']}
