package send

import (
	"context"
	"errors"
	"time"

	"weir/internal/base/wait"
	"weir/internal/record/docbuffer"
	"weir/stream"
)

// upgradePollInterval is how often a record that waits for the upgrade of a node is tried again.
const upgradePollInterval = time.Second

const awaitsUpgradeText = "dates, decimals and other typed values wait while a node runs release 0.13.0: upgrade or remove that node"

var errAwaitsUpgrade = stream.Retry(upgradePollInterval, errors.New(awaitsUpgradeText))

// PrepareBuffers checks the buffers of an output, which must all be in use. o may be nil.
func (o *Outlet) PrepareBuffers(out *stream.Out) error {
	switch {
	case o == nil || out.Buffers == nil:
		return nil
	case out.Buffers.Bytes() > docbuffer.MaxBytes || docbuffer.BodyBytes(out.Body, out.Buffers) > docbuffer.MaxRecordBytes:
		return stream.Poison(docbuffer.ErrTooLarge)
	}
	return nil
}

// AwaitTypedValues blocks while an output with these buffers would have to wait. Sending its input again instead would repeat a call.
// o may be nil.
func (o *Outlet) AwaitTypedValues(ctx context.Context, buffers *docbuffer.Set) error {
	for o != nil && buffers.HasTypedValues() && o.lacksTypedValues() {
		if !o.hasWarnedOfUpgrade.Swap(true) && o.cfg.Log != nil {
			o.cfg.Log.Warn(awaitsUpgradeText, "role", o.cfg.Role)
		}
		if err := wait.Sleep(ctx, upgradePollInterval); err != nil {
			return err
		}
	}
	return nil
}

// CheckInputTypes returns a transient error while the input of the outlet's role may lack the types that it needs. o may be nil.
func (o *Outlet) CheckInputTypes() error {
	if o != nil && o.cfg.NeedsTypedValues != nil && o.lacksTypedValues() && o.cfg.NeedsTypedValues() {
		return errAwaitsUpgrade
	}
	return nil
}

func (o *Outlet) lacksTypedValues() bool {
	return o.cfg.LacksTypedValues != nil && o.cfg.LacksTypedValues()
}
