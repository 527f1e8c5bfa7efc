package runner

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"weir/node/report"
	"weir/stream"
	"weir/topology"
)

// highWaterFileBytes is the size of a high-water file, which holds a generation and its first unsent seq.
const highWaterFileBytes = 16

// trackHighWater has a source publish how far it has read, if its pipeline counts repeated calls. With a data directory the mark is also
// kept in a file, for a crash of all nodes. Call stop when the source has returned: it removes the file, so only a crash leaves one.
// The file is not synced and errors are ignored, since only a count depends on it.
func (rr *roleRunner) trackHighWater(cfg *stream.SourceConfig) (stop func()) {
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	if rr.caps.ReadsOnce || !slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return report.MakesCalls(r.Kind) }) {
		return func() {}
	}
	cfg.OnHighWater = func(uint64) {}
	if rr.DataDir == "" {
		return func() {}
	}
	path := filepath.Join(rr.DataDir, "high-water", fmt.Sprintf("%016x", cfg.ID))
	if saved, _ := os.ReadFile(path); len(saved) == highWaterFileBytes && binary.BigEndian.Uint64(saved) == cfg.Gen {
		cfg.HighWater = binary.BigEndian.Uint64(saved[8:])
	}
	_ = os.MkdirAll(filepath.Dir(path), 0o700)
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return func() {}
	}
	cfg.OnHighWater = func(next uint64) {
		_, _ = file.WriteAt(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, cfg.Gen), max(next, cfg.HighWater)), 0)
	}
	return func() {
		_ = file.Close()
		_ = os.Remove(path)
	}
}
