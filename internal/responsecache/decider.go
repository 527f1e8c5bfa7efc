package responsecache

import "time"

// Decider is what decides the answers of a role besides their lines, as it was at one moment.
type Decider struct {
	Digest [16]byte
	// Changed returns the name of one of the role's files that has been written since; "": none has.
	Changed func() string
}

// Opener returns the Memory of a role for the Digest of a Decider. Answers expire after maxAge, unless that is 0.
type Opener func(decider [16]byte, maxAge time.Duration) Memory
