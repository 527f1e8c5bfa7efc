package supervisor

import (
	"context"
	"time"

	"weir/internal/base/wait"
	"weir/node/api"
)

const (
	// PollEvery is the longest time between two statuses: short enough for a display to look alive, and to find who leads now.
	PollEvery = 150 * time.Millisecond
	// pollShare is the part of a young run's time that may pass before its end is seen: a 16th.
	pollShare = 16
	// pollPerNode is the shortest time between two statuses, for each node. A node's answer takes about a tenth of it in CPU time.
	pollPerNode = 4 * time.Millisecond
	// In the first earlyFor of a run, a status may take only earlyWait. It may be waiting for a node at the address of an earlier run.
	earlyFor  = 500 * time.Millisecond
	earlyWait = 100 * time.Millisecond
)

// poll gives the loop one status after the other, until ctx is done.
func (f *fleet) poll(ctx context.Context) {
	began := time.Now()
	pauses := make(chan time.Duration, 1) // length 1: ctx may have ended
	for ctx.Err() == nil {
		usual := min(max(time.Since(began)/pollShare, time.Duration(len(f.Nodes))*pollPerNode), PollEvery)
		if st, err := f.status(ctx, time.Since(began)); err == nil {
			f.inLoop(ctx, func() { pauses <- f.onStatus(st, usual) })
		} else { // The node is not up yet.
			pauses <- usual
		}
		select {
		case pause := <-pauses:
			_ = wait.Sleep(ctx, pause) // The loop looks at ctx.
		case <-ctx.Done():
		}
	}
}

// status asks the first node of a run of that age.
func (f *fleet) status(ctx context.Context, age time.Duration) (api.Status, error) {
	if age < earlyFor {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, earlyWait)
		defer cancel()
	}
	return api.Get(ctx, "unix:"+f.Socket)
}
