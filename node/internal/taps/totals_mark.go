package taps

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"weir/internal/connector"
)

// markTotals durably advances the mark of a totaling role to connector.TotalsCollecting or connector.TotalsEmitting. It does
// nothing for a periodic role, or without a data directory.
func (t *Reader) markTotals(run *partitionRun, mark string) error {
	if t.DataDir == "" || t.RoleState.Tap(run.part.name).Periodic() {
		return nil
	}
	t.totalsMarkMu.Lock()
	defer t.totalsMarkMu.Unlock()
	path := connector.TotalsMarkPath(t.DataDir, t.Key.Pipeline, t.Key.Role)
	stored, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read the mark of the totals: %w", err)
	}
	if string(stored) == mark || string(stored) == connector.TotalsEmitting {
		return nil
	}
	if mark == connector.TotalsEmitting {
		// A run that finds this mark may have to start over, which needs the read histories of the taps. Without them, it asks.
		ctx, cancel := context.WithTimeout(run.ctx, finalFlushTimeout)
		defer cancel()
		t.Checkpoints.Flush(ctx)
	}
	if err := storeFile(path, mark); err != nil {
		return fmt.Errorf("store the mark of the totals: %w", err)
	}
	return nil
}

// endInputOnceMarked calls signalEnd if the role's mark can be stored. Otherwise, as on a full disk, the status shows the error,
// and the caller must try again.
func (t *Reader) endInputOnceMarked(run *partitionRun, signalEnd func()) {
	if err := t.markTotals(run, connector.TotalsEmitting); err != nil {
		t.setBlockedReason(err.Error())
		return
	}
	t.setBlockedReason("")
	signalEnd()
}
