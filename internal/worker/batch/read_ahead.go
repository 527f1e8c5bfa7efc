package batch

// Sending a batch and decoding it can take as long as its call. A runner that reads ahead therefore gets its next batch during the
// call, so that a model never waits. That batch can no longer go to another process, so it is sent only if it is full and no
// process is idle.

import (
	"context"
	"slices"
	"sync"

	"weir/internal/record/takeover"
)

// minReadAheadBytes is the size from which a batch is sent ahead although the role has other nodes, which might be free sooner.
const minReadAheadBytes = 1 << 20

// resolveAndReadAhead resolves a batch of a process, and those that it can send while the one before is in progress.
func (h *Handler) resolveAndReadAhead(ctx context.Context, process int, lines []*batchLine) {
	if h.readsAhead == nil || !h.readsAhead() || len(lines) < 2 || h.target.AwaitsFirstResponse() {
		h.resolveBatch(ctx, process, lines)
		return
	}
	var group sync.WaitGroup
	defer group.Wait()
	start := func(lines []*batchLine) chan struct{} {
		done := make(chan struct{})
		group.Go(func() { // exits when the lines have their results, or ctx is done
			defer close(done)
			h.resolveBatch(ctx, process, lines)
		})
		return done
	}
	hasOtherNodes := takeover.IsPossible(lines[0].callerCtx)
	accepts := func(lines []*batchLine) bool { return isWorthSendingAhead(lines, hasOtherNodes) }
	for current := start(lines); ; {
		if next := h.queue.takeBatchAhead(process, accepts); next != nil {
			previous := current
			current = start(next)
			<-previous
			continue
		}
		select {
		case <-h.queue.linesAdded[process]:
		case <-current:
			return
		}
	}
}

func isWorthSendingAhead(lines []*batchLine, hasOtherNodes bool) bool {
	bytes := 0
	for _, l := range lines {
		bytes += l.bytes
	}
	return (!hasOtherNodes || bytes >= minReadAheadBytes) && !slices.ContainsFunc(lines, func(l *batchLine) bool { return l.sendAlone })
}
