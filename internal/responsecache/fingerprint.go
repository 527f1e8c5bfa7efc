package responsecache

import "time"

// Decider is a role's fingerprint: a snapshot of everything besides the input line that determines its responses, such
// as its command and its files. Responses are cached under the fingerprint, so editing a script invalidates them.
type Decider struct {
	Digest [16]byte
	// Changed returns the name of a file of the role that was modified since the snapshot, or "" if none was.
	Changed func() string
}

// Opener returns a role's response cache for a fingerprint, the Digest of a Decider. Responses expire after maxAge,
// unless it is 0.
type Opener func(fingerprint [16]byte, maxAge time.Duration) Memory
