package tap

import (
	"context"

	"weir/stream"
)

// Lag implements stream.LagTap. It counts the bytes that the store has, so a compressed object counts in full until all of it is acked.
func (t objectsTap) Lag(ctx context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	if err := t.objects.store.Away(); err != nil {
		return stream.Lag{}, err
	}
	if last, _ := t.listing(false); t.cfg.Watch || last.number == 0 {
		if err := t.list(ctx, false); err != nil {
			return stream.Lag{}, err
		}
	}
	at, _ := parseMark(acked) // without a position no object is before it
	_, open, err := t.survey(partition, t.ledger, false, at.name)
	if err != nil {
		return stream.Lag{}, err
	}
	lag := stream.Lag{Unit: stream.LagBytes}
	for _, f := range open {
		size := f.part.end - f.part.first
		if !t.cfg.Watch {
			lag.Total += size
		}
		switch {
		case f.name < at.name && f.changed <= at.listed:
			continue
		case f.name == at.name && packing(f.path) == "":
			size -= at.offset
		}
		if size > 0 {
			lag.Behind += size
			lag.Files++
		}
	}
	return lag, nil
}
