package stream

import "context"

// LagTap may be implemented by a Tap that can measure its lag, the amount of input that is not acked yet.
//
// Lag may be called from any goroutine, with a deadline, and for several partitions concurrently. The calls cover the
// partitions that this node reads, and those that no node has claimed yet. While a user is watching the pipeline's status,
// each is measured about once a second, or five times a second if Lag returns quickly. Lag is also called occasionally
// with a position that was acked a few seconds ago, to estimate the rate of progress.
//
// A tap with a read history ([RereadTap]) derives a second tap from itself, which skips what earlier runs have read. Lag
// is called on that second tap.
type LagTap interface {
	// Lag measures how much of a partition's input comes after acked. That is the position up to which records are acked,
	// or nil if none are. An error means that the lag is unknown at the moment, and the zero Lag means that this input has
	// none.
	//
	// If acks arrive out of order, acked is only an estimate: the position that they would have reached in order.
	// Records before it may still be unacked, so the tap must not treat it as a checkpoint and discard the input before it.
	Lag(ctx context.Context, partition string, acked Position) (Lag, error)
}

// Lag is the amount of a tap's input that has not been acked yet.
type Lag struct {
	Unit   LagUnit
	Behind int64 // the lag itself: the input that is not acked, in Unit
	Total  int64 // the entire input, including the acked part; 0 if unbounded or unknown
	Files  int64 // number of files or objects that Behind spans; 0 if the input has none
}

// LagUnit is the unit in which a Lag is measured.
type LagUnit string

// The units of lag.
const (
	LagBytes   LagUnit = "bytes"
	LagOffsets LagUnit = "offsets"
	LagEntries LagUnit = "entries"
	LagRows    LagUnit = "rows"
)
