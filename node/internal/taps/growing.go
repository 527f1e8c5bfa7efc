package taps

import (
	"context"
	"fmt"
	"time"

	"weir/internal/base/wait"
	"weir/stream"
)

// relistInterval is how often a growing tap is polled for its partitions. A growing tap is one whose set of partitions
// can change while it runs, as that of a Kafka topic can.
const relistInterval = 2 * time.Second

// checkPartitionCount returns an error if a tap has too many partitions. A growing tap has a higher limit than others.
func (t *Reader) checkPartitionCount(names []string) error {
	switch {
	// caps holds the optional interfaces that the tap implements. caps.Growing is nil unless it is a growing tap.
	case t.caps.Growing == nil && len(names) > maxPartitions:
		return fmt.Errorf("the tap has %d partitions, at most %d are read", len(names), maxPartitions)
	case len(names) > stream.GrowingPartitionsMax:
		return &stream.ConfigError{Err: fmt.Errorf("the tap has %d partitions, at most %d are read", len(names), stream.GrowingPartitionsMax)}
	}
	return nil
}

// relistLoop tracks the partitions of a growing tap. Until the tap stops reading, the loop adds new partitions, and
// retires deleted ones, which removes their claims from the cluster's state. It returns an error only if there are too
// many partitions: problems with the input are reported by the readers.
func (t *Reader) relistLoop(ctx context.Context) error {
	for wait.Sleep(ctx, relistInterval) == nil && t.ReadCtx.Err() == nil {
		names, err := t.Role.Tap.Partitions(ctx)
		if err != nil {
			t.Log.Debug("partitions not listed, trying again", "role", t.Key.Role, "err", err)
			continue
		}
		if err := t.checkPartitionCount(names); err != nil {
			return err
		}
		t.mu.Lock()
		added := t.addPartitionsLocked(names)
		t.mu.Unlock()
		if added > 0 {
			t.Log.Info("the tap has new partitions", "role", t.Key.Role, "partitions", added)
		}
		t.retireDeleted(ctx, names)
	}
	return nil
}

// addPartitionsLocked adds those of the named partitions that the role does not have yet, and returns their number. The
// caller must hold t.mu.
func (t *Reader) addPartitionsLocked(names []string) (added int) {
	has := make(map[string]bool, len(t.partitions))
	for _, part := range t.partitions {
		has[part.name] = true
	}
	for _, name := range names {
		if !has[name] {
			// name is the partition's name in the Raft log, and localName the tap's own. They differ only for a partition that just
			// one node can read, whereas all nodes see the same partitions of a growing tap.
			t.partitions = append(t.partitions, &partitionState{name: name, localName: name})
			added++
		}
	}
	return added
}

// passStoredPositions gives a growing tap the positions that the Raft log has for its partitions. It is called before a
// partition without a position is opened. From the positions of the others, the tap can tell whether that partition
// appeared later than they did, and choose where to start reading it.
func (t *Reader) passStoredPositions() {
	p := t.pipeline()
	for _, c := range p.Claims {
		// caps.Rereads is set for a tap that reads files and keeps a read history. Such a tap is given only the positions of
		// partitions that it still has. Its method Input describes a partition, and returns the zero value if that is gone.
		if c.Role == t.Key.Role && len(c.Position) > 0 && (t.caps.Rereads == nil || t.caps.Rereads.Input(c.Partition) != stream.Input{}) {
			t.caps.Growing.Beside(c.Position) // Beside passes the tap the position of a sibling partition
		}
	}
}
