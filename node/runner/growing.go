package runner

import (
	"context"
	"fmt"
	"time"

	"weir/internal/base/wait"
	"weir/stream"
)

// relistEvery is how often a stream.GrowingTap is asked for its partitions.
const relistEvery = 2 * time.Second

// checkCount refuses a tap with more partitions than are read.
func (t *tapRunner) checkCount(names []string) error {
	switch {
	case t.rr.can.Growing == nil && len(names) > partitionsMax:
		return fmt.Errorf("the tap has %d partitions, at most %d are read", len(names), partitionsMax)
	case len(names) > stream.GrowingPartitionsMax:
		return &stream.ConfigError{Err: fmt.Errorf("the tap has %d partitions, at most %d are read", len(names), stream.GrowingPartitionsMax)}
	}
	return nil
}

// relist adds the partitions that the tap gets, and retires those that it loses, until the reading ends. It returns an error only if they
// are too many: the readers report what is wrong with the input.
func (t *tapRunner) relist(ctx context.Context) error {
	rr := t.rr
	for wait.Sleep(ctx, relistEvery) == nil && rr.reading.Err() == nil {
		names, err := rr.cfg.Tap.Partitions(ctx)
		if err != nil {
			rr.Log.Debug("partitions not listed, trying again", "role", rr.key.Role, "err", err)
			continue
		}
		if err := t.checkCount(names); err != nil {
			return err
		}
		rr.mu.Lock()
		added := t.addLocked(names)
		rr.mu.Unlock()
		if added > 0 {
			rr.Log.Info("the tap has new partitions", "role", rr.key.Role, "partitions", added)
		}
		t.retireDeleted(ctx, names)
	}
	return nil
}

// addLocked adds those of the shared partitions that this node lacks, and returns how many they are.
func (t *tapRunner) addLocked(names []string) (added int) {
	has := make(map[string]bool, len(t.rr.partitions))
	for _, part := range t.rr.partitions {
		has[part.name] = true
	}
	for _, name := range names {
		if !has[name] {
			t.rr.partitions = append(t.rr.partitions, &partition{name: name, here: name})
			added++
		}
	}
	return added
}

// showOthers gives a stream.GrowingTap the positions that the log has of its partitions.
func (t *tapRunner) showOthers() {
	p, _ := t.rr.Consensus.State().Pipeline(t.rr.key.Pipeline)
	for _, c := range p.Claims {
		if c.Role == t.rr.key.Role && len(c.Position) > 0 && (t.rr.can.Rereads == nil || t.rr.can.Rereads.Input(c.Partition) != stream.Input{}) {
			t.rr.can.Growing.Beside(c.Position)
		}
	}
}
