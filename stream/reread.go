package stream

import "context"

// RereadTap may be implemented by a Tap whose input may change after it was read. Each generation of a partition then reads what the
// earlier ones have not. Between them the cluster keeps a ledger, which only the tap reads; nil says that nothing was read. If the
// cluster lacks room, it keeps the first bytes of a ledger only.
type RereadTap interface {
	// Beyond returns a tap that leaves out what a ledger has. Its readers are [LedgerReader]s.
	Beyond(ledger []byte) Tap
	// Unread reports whether a partition may have input that a ledger lacks.
	Unread(ctx context.Context, partition string, ledger []byte) (bool, error)
	// Ledger returns a ledger with what Beyond(ledger) has read up to a position.
	Ledger(ctx context.Context, partition string, ledger []byte, at Position) ([]byte, error)
	// Input describes the input of a partition; zero: the tap has none of that name.
	Input(partition string) Input
}

// LedgerReader is the Reader of a [RereadTap].
type LedgerReader interface {
	// Ledger is called after Close. If done, all records are acked, and the ledger has all input. Else it has what the reader knows
	// at no cost of the input before at, and the same generation may go on with it.
	Ledger(ctx context.Context, at Position, done bool) ([]byte, error)
}

// Input describes the files of a partition, and what this process has done with them.
type Input struct {
	Several bool // there may be several files, and some may go when they are read
	Watched bool // the partition has no end: it waits for more files

	Files    int // at the last look
	New      int // files that were read for the first time
	Resumed  int // files that were read from where an earlier reading had ended
	Replaced int // files that were read from their start, since they had another content before
}
