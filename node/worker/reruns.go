package worker

import (
	"context"
	"errors"

	"weir/stream"
)

// errSeveralCalls fails a record before any call, because a retry after its second call would repeat the first.
var errSeveralCalls = errors.New("the record needs several calls, which idempotent: false forbids: " +
	"put a step {jq: .} before this role, which makes a record of each document, or send each line as a record")

// markCarriedOut records that the program has responded to r, or has exited successfully, whether or not weir can use the
// result. In a role that is not idempotent, r then gets no further call.
func (p *program) markCarriedOut(r *stream.Record) {
	if p.nonIdempotent {
		r.Calls.SetUnrepeatable(true)
	}
}

// warnOfRerun is called when several lines have failed together. It tells the user, once, that the good ones
// among them will be processed again.
func (p *program) warnOfRerun(ctx context.Context) {
	if p.rerunLog == nil || ctx.Err() != nil {
		return
	}
	p.rerunWarning.Do(func() {
		p.rerunLog.Warn("several lines have failed together, so the good ones are run again: " +
			"set idempotent: false if a line has a side effect such as a mail, or idempotent: true to hide this warning")
	})
}

// forNonIdempotentRole returns a copy of d that rejects a record with several documents. d may be nil.
func (d *Document) forNonIdempotentRole() *Document {
	if d == nil {
		return nil
	}
	single := *d
	single.onePerRecord = true
	return &single
}
