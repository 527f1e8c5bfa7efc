package taps

// A node that restarts without a leader may resume a partition under the claim in its saved state. That state can be a second
// old, and the log may have ended the generation meanwhile. If the input has grown since, the node would read the new part
// in the old generation. The log takes no note of that, so the next generation would read that part again, with other IDs.
//
// A marker file in the data directory therefore says that a generation is still open:
//
//  1. The node writes it when it starts to read under a claim that a leader has confirmed.
//  2. The node durably removes it before it ends the generation in the log. That works on a full disk too.
//  3. Without a leader, the node reads only the generation that the marker names.
//
// A lost marker only makes the node wait for a leader, so step 1 needs no sync.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"weir/internal/base/atomicfile"
	"weir/stream"
)

// openMarkerPath returns the path of a partition's marker, or "" if it needs none: only a stream.RereadTap continues its
// input in another generation, and a partition of several files is never read without a leader.
func (t *Reader) openMarkerPath(part *partitionState) string {
	if t.DataDir == "" || t.caps.Rereads == nil || t.inputStats(part).Several {
		return ""
	}
	return filepath.Join(t.DataDir, "high-water", fmt.Sprintf("%016x.open", stream.SourceID(t.Key.Pipeline, t.Key.Role, part.name)))
}

// writeOpenMarker takes step 1.
func (t *Reader) writeOpenMarker(run *partitionRun) {
	if path := t.openMarkerPath(run.part); path != "" {
		_ = os.MkdirAll(filepath.Dir(path), 0o700)
		_ = os.WriteFile(path, fmt.Append(nil, run.claim.Gen), 0o600)
	}
}

// removeOpenMarker takes step 2.
func (t *Reader) removeOpenMarker(part *partitionState) error {
	path := t.openMarkerPath(part)
	if path == "" {
		return nil
	}
	switch err := os.Remove(path); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("record the end of partition %s: %w", part.name, err)
	}
	return atomicfile.SyncParent(path)
}

// readLeaderless is readPartition with step 3.
func (t *Reader) readLeaderless(run *partitionRun) error {
	if path := t.openMarkerPath(run.part); path != "" {
		if stored, _ := os.ReadFile(path); string(stored) != fmt.Sprint(run.claim.Gen) {
			return errPositionUnconfirmed
		}
	}
	return t.readPartition(run)
}
