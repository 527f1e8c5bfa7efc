package takeover

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestSendGivesUpOnlyIfOthersCanTakeOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hasPeers atomic.Bool
		permit := &Permit{IsPossible: hasPeers.Load}
		permit.IsGranted.Store(true)
		ctx, cancel := context.WithTimeout(WithPermit(t.Context(), permit), time.Hour)
		defer cancel()
		time.AfterFunc(time.Minute, func() { hasPeers.Store(true) })
		start, busy := time.Now(), make(chan int)

		err := Send(ctx, Claim(ctx), busy, 1)
		if took := time.Since(start); !errors.Is(err, ErrLoading) || took < time.Minute || took > time.Minute+MaxWait {
			t.Errorf("the first wait ended with %v after %v, want %v when a peer joins after a minute", err, took, ErrBusy)
		}
		if err := Send(ctx, Claim(ctx), busy, 2); err != context.DeadlineExceeded {
			t.Errorf("the second wait of a batch ended with %v, want it to last as long as its context", err)
		}
	})
}
