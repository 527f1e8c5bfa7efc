package taps

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"weir/internal/connector"
)

// markTotals durably advances the mark of a totaling role to connector.TotalsCollecting or connector.TotalsEmitting. It does
// nothing for a periodic role, or without a data directory.
func (t *Reader) markTotals(partition, mark string) error {
	if t.DataDir == "" || t.RoleState.Tap(partition).Periodic() {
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
	if err := storeFile(path, mark); err != nil {
		return fmt.Errorf("store the mark of the totals: %w", err)
	}
	return nil
}

// endInputOnceMarked calls signalEnd if the role's mark can be stored. Otherwise, as on a full disk, the status shows the error,
// and the caller must try again.
func (t *Reader) endInputOnceMarked(partition string, signalEnd func()) {
	if err := t.markTotals(partition, connector.TotalsEmitting); err != nil {
		t.setBlockedReason(err.Error())
		return
	}
	t.setBlockedReason("")
	signalEnd()
}
