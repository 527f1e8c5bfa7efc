package taps

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"weir/consensus/state"
	"weir/node/internal/report"
	"weir/stream/send"
	"weir/topology"
)

// highWaterFileBytes is the size of a high-water file. The file holds two big-endian uint64 values: a generation, and
// a sequence number of that generation that the tap has not reached.
const highWaterFileBytes = 16

// trackHighWater makes a source, which reads one partition of a tap, send its high-water mark downstream. Unlike in
// Kafka, that is the first sequence number that the source has not sent yet.
//
// The mark serves only to count how many calls to programs and HTTP endpoints were repeated. Downstream roles keep the
// last mark in memory. When the tap crashes and reads its input again, they know that a record below the mark was sent
// before, and count their calls for it as repeated. trackHighWater does nothing if no role of the pipeline makes such
// calls, or if the tap cannot read its input again.
//
// If all nodes crash, no role has the mark any more, so a node with a data directory also stores a bound for it in a file.
// The file is not synced, and errors are ignored, because only a statistic depends on it. Call stop when the source has
// returned. It removes the file, so that only a crash leaves one behind. A node without a data directory relies on
// readerLost, which says that the previous reader may have crashed with records in flight.
func (t *Reader) trackHighWater(cfg *send.SourceConfig, readerLost bool) (stop func()) {
	p := t.pipeline()
	if t.caps.ReadsOnce || !slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return report.MakesCalls(r.Kind) }) {
		return func() {}
	}
	cfg.OnHighWater = func(uint64) {} // any non-nil callback makes the source send its marks downstream
	if t.DataDir == "" {
		cfg.ReaderLost = readerLost
		return func() {}
	}
	path := filepath.Join(t.DataDir, "high-water", fmt.Sprintf("%016x", cfg.ID))
	// Restore the mark from before a crash, unless it belongs to another generation, whose records are numbered differently.
	if stored, _ := os.ReadFile(path); len(stored) == highWaterFileBytes && binary.BigEndian.Uint64(stored) == cfg.Gen {
		cfg.HighWater = binary.BigEndian.Uint64(stored[8:])
	}
	_ = os.MkdirAll(filepath.Dir(path), 0o700)
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return func() {}
	}
	cfg.OnHighWater = func(next uint64) {
		// While the source resends old records, next is below the restored mark. The stored mark must not move back.
		_, _ = file.WriteAt(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, cfg.Gen), max(next, cfg.HighWater)), 0)
	}
	return func() {
		_ = file.Close()
		_ = os.Remove(path)
	}
}

// mayHaveLostReader reports whether the node that read a partition before the claim c may have crashed with records in
// flight. previous is the last claim of another incarnation that this node has seen, if any.
func mayHaveLostReader(s *state.State, previous, c state.Claim) bool {
	switch {
	case c.PreviousNumber == 0, c.Next == 0 && len(c.Position) == 0: // Nothing of this generation has been sent.
		return false
	case previous.Number != c.PreviousNumber: // The leader may assign a shared partition before its new holder sees the old claim.
		return c.Shared
	}
	return previous.Gen == c.Gen && !previous.Done && !s.HasLeft(previous.Holder, previous.Boot)
}
