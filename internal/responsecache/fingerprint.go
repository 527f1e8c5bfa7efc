package responsecache

import "time"

// Decider is a role's fingerprint: a snapshot of everything besides the input line that determines its responses, such
// as its command and its files. Responses are cached under the fingerprint, so editing a script invalidates them.
type Decider struct {
	Digest [16]byte
	// Family is the same for all versions of an endpoint that differ only in the text of `body`. A response is cached under
	// its request, so they can use each other's. It is nil for a role without `body`, and otherwise as long as Digest.
	Family []byte
	// Changed returns the name of a file of the role that was modified since the snapshot, or "" if none was.
	Changed func() string
}

// Opener returns a role's response cache for a fingerprint. Responses expire after maxAge, unless it is 0.
type Opener func(fingerprint Decider, maxAge time.Duration) Memory
