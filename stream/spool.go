package stream

// SpoolTap is a WholeTap that takes input after its end, can end a period early, and keeps a note beside its files. Any goroutine may
// call its methods.
type SpoolTap interface {
	WholeTap
	// Ending returns a function that does what End does, unless the sink has got records in between.
	Ending() func()
	// Late receives when the sink has got records after the end. The tap has more to read then, and needs another end.
	Late() <-chan struct{}
	// Holds reports whether the input that is being gathered has records, and whether an earlier input or its result is yet to be read.
	Holds() (open, cut bool)
	// Periodic reports whether the program runs over the records of each period.
	Periodic() bool
	// Cut ends the present period now.
	Cut()
	// Note keeps a few hundred bytes for as long as the input, and Noted returns the last ones; nil: there are none.
	Note([]byte) error
	Noted() []byte
}
