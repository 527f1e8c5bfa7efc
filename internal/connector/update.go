package connector

// An UpdateBehavior says what an update can know about a kind of tap or sink, and what starting over does to it. Each kind
// declares one in the registry, and package rerun has the rules.
type UpdateBehavior string

// The behaviors of taps.
const (
	// InputCompared is input that the tap compares with its read history, so that new, replaced and deleted parts are known.
	InputCompared UpdateBehavior = "compared"
	// InputGenerated follows from the tap's settings.
	InputGenerated UpdateBehavior = "generated"
	// InputContinued can be continued from a position or be read again, but not be compared.
	InputContinued UpdateBehavior = "continued"
	// InputRepeated can only be read in its entirety.
	InputRepeated UpdateBehavior = "repeated"
	// InputStreamed can be continued, but its earlier part may be gone.
	InputStreamed UpdateBehavior = "streamed"
)

// The behaviors of sinks.
const (
	// OutputRewritten consists of files that a start over empties or removes.
	OutputRewritten UpdateBehavior = "rewritten"
	// OutputNamed has a file or an object for each record, which the file table lists and a repeated record replaces.
	OutputNamed UpdateBehavior = "named"
	// OutputTabled is a table, which weir can query but never empties.
	OutputTabled UpdateBehavior = "tabled"
	// OutputSent cannot be taken back.
	OutputSent UpdateBehavior = "sent"
	// OutputPrinted consists only of what the present run writes.
	OutputPrinted UpdateBehavior = "printed"
	// OutputDiscarded does not exist.
	OutputDiscarded UpdateBehavior = "discarded"
)

// WrittenFiles describes the present state of the files that a sink has written.
type WrittenFiles struct {
	HasRecord bool     // the sink's own record of them exists
	Missing   []string // the paths of those that are gone, or are known to be truncated
	Bytes     int64    // the total size of the others
	// JournalDigest changes whenever any run writes the files. It is 0 if there is no journal, or if runs only add files.
	JournalDigest uint64
}
