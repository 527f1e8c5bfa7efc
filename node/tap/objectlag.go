package tap

import (
	"context"

	"weir/stream"
)

// Lag implements stream.LagTap. It lists the objects where that is needed, and counts them as the files of a glob.
func (t objectsTap) Lag(ctx context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	if err := t.objects.store.Away(); err != nil {
		return stream.Lag{}, err
	}
	if last, _ := t.listing(false); t.cfg.Watch || last.number == 0 {
		if err := t.list(ctx, false); err != nil {
			return stream.Lag{}, err
		}
	}
	return t.beyond.Lag(ctx, partition, acked)
}

// Waits says why the tap waits for its store; "": it does not.
func (t objectsTap) Waits() string {
	if err := t.objects.store.Away(); err != nil {
		return err.Error()
	}
	return ""
}
