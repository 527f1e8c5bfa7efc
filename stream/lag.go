package stream

import "context"

// LagTap may be implemented by a Tap that knows how far behind it is. Any goroutine may call Lag, at most about once a second for each
// partition that the node reads, and with a deadline.
type LagTap interface {
	// Lag measures the input of a partition after the position up to which all is acked; nil: nothing is. An error says that it
	// cannot be known now.
	Lag(ctx context.Context, partition string, acked Position) (Lag, error)
}

// Lag is how much input a tap has yet to get acked.
type Lag struct {
	Unit   LagUnit
	Behind int64
	Total  int64 // of the whole input, the acked part included; 0: it has no end, or that is not known
	Files  int64 // files or objects that Behind is in; 0: the input has none
}

// LagUnit is what a Lag counts.
type LagUnit string

// The units of lag.
const (
	LagBytes   LagUnit = "bytes"
	LagOffsets LagUnit = "offsets"
	LagEntries LagUnit = "entries"
	LagRows    LagUnit = "rows"
)
