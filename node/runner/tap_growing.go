package runner

import (
	"context"
	"fmt"
	"time"

	"weir/internal/base/wait"
	"weir/stream"
)

// relistInterval is how often a stream.GrowingTap is polled for its partitions.
const relistInterval = 2 * time.Second

// checkPartitionCount returns an error if a tap has more partitions than the limit for its kind.
func (t *tapRunner) checkPartitionCount(names []string) error {
	switch {
	case t.role.caps.Growing == nil && len(names) > maxPartitions:
		return fmt.Errorf("the tap has %d partitions, at most %d are read", len(names), maxPartitions)
	case len(names) > stream.GrowingPartitionsMax:
		return &stream.ConfigError{Err: fmt.Errorf("the tap has %d partitions, at most %d are read", len(names), stream.GrowingPartitionsMax)}
	}
	return nil
}

// relistLoop tracks the partitions of a growing tap, whose set of partitions can change while it runs, as that of a
// Kafka topic can. Until the tap stops reading, the loop adds new partitions and retires deleted ones. It returns an
// error only if there are too many: problems with the input are reported by the readers.
func (t *tapRunner) relistLoop(ctx context.Context) error {
	rr := t.role
	for wait.Sleep(ctx, relistInterval) == nil && rr.readCtx.Err() == nil {
		names, err := rr.cfg.Tap.Partitions(ctx)
		if err != nil {
			rr.Log.Debug("partitions not listed, trying again", "role", rr.key.Role, "err", err)
			continue
		}
		if err := t.checkPartitionCount(names); err != nil {
			return err
		}
		rr.mu.Lock()
		added := t.addPartitionsLocked(names)
		rr.mu.Unlock()
		if added > 0 {
			rr.Log.Info("the tap has new partitions", "role", rr.key.Role, "partitions", added)
		}
		t.retireDeleted(ctx, names)
	}
	return nil
}

// addPartitionsLocked adds those of the named shared partitions that the role does not have yet, and returns their
// number.
func (t *tapRunner) addPartitionsLocked(names []string) (added int) {
	has := make(map[string]bool, len(t.role.partitions))
	for _, part := range t.role.partitions {
		has[part.name] = true
	}
	for _, name := range names {
		if !has[name] {
			t.role.partitions = append(t.role.partitions, &tapPartition{name: name, localName: name})
			added++
		}
	}
	return added
}

// shareLoggedPositions passes a stream.GrowingTap the positions that the Raft log has for its partitions, so that it
// can choose where a new partition starts.
func (t *tapRunner) shareLoggedPositions() {
	p, _ := t.role.Consensus.State().Pipeline(t.role.key.Pipeline)
	for _, c := range p.Claims {
		// For a tap that reads files (Rereads), skip the logged partitions that it does not recognize.
		if c.Role == t.role.key.Role && len(c.Position) > 0 && (t.role.caps.Rereads == nil || t.role.caps.Rereads.Input(c.Partition) != stream.Input{}) {
			t.role.caps.Growing.Beside(c.Position) // tells the tap the position of another partition
		}
	}
}
