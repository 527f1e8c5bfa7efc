#!/bin/sh
# A worker for mode: frame, written in jq. Each word of a record becomes an output. A record without words is
# a poison record, and becomes a dead letter.
exec jq --unbuffered --compact-output '
  .id as $id
  | [.body | scan("[[:alpha:]]+")]
  | if . == [] then {id: $id, error: "no words in it", poison: true}
    else (.[] | {id: $id, body: .}), {id: $id, done: true} end'
