package connector

import (
	"context"

	"weir/stream"
)

// A Reading is what the log has of one partition of a role.
type Reading struct {
	Partition string // It is named as the tap that read it named it.
	Ledger    []byte
	Position  stream.Position // It is empty if the ledger has all that was read.
	Acked     bool            // The records before Position are acked. Otherwise Position is the end of the first record.
}

// Kin says what a Reading is to a tap.
type Kin int

const (
	KinStranger Kin = iota // It is of another sort of input.
	KinOwn                 // The tap continues it as it is.
	KinFormer              // The role has read it under another path or pattern, or in another way.
)

// An Heir lets a tap continue what its role has read before an edit. The runner first ends each former generation, by Resume or Settle.
// Then the tap's own partitions begin with the ledgers of Succeed. dir is the directory of the pipeline file, or "".
type Heir interface {
	// Kin does no I/O.
	Kin(r Reading) Kin
	// Resume returns a tap that reads the rest of a former generation with the same records as before, and then ends. It takes the
	// partition and the positions of r. Resume returns nil if there is no such tap.
	Resume(ctx context.Context, dir string, r Reading) stream.Tap
	// Settle returns the ledger of a former reading with all that is acked.
	Settle(ctx context.Context, r Reading) ([]byte, error)
	// Succeed returns the ledger of own with what the later readings have of its input, in the form that the tap reads. The newest of
	// these comes last.
	Succeed(ctx context.Context, dir string, own Reading, later []Reading) ([]byte, error)
}
