package worker

import (
	"errors"
)

// errSeveralCalls fails a record before any call, because a retry after its second call would repeat the first.
var errSeveralCalls = errors.New("the record needs several calls, which idempotent: false forbids: " +
	"put a step {jq: .} before this role, which makes a record of each document, or send each line as a record")

// forNonIdempotentRole returns a copy of d that rejects a record with several documents. d may be nil.
func (d *Document) forNonIdempotentRole() *Document {
	if d == nil {
		return nil
	}
	single := *d
	single.onePerRecord = true
	return &single
}
