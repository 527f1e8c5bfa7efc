package platform

// StdinState says whether a program is waiting for input. The values are ordered by how likely that is.
type StdinState int

const (
	// StdinIgnored means that the program is running, or is waiting for something else.
	StdinIgnored StdinState = iota
	// StdinUnknown means that the system does not show what the program is waiting for, as in a call of select(2).
	StdinUnknown
	// StdinAwaited means that the program is blocked in a read of its input, or in an epoll(7) set that includes it.
	StdinAwaited
)
