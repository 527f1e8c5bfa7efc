package responsecache

import (
	"encoding/hex"
	"slices"
)

// An Entry identifies one cached response.
type Entry struct {
	Fingerprint [16]byte // the Digest of the role's Decider
	Key         Key
}

// String returns the entry as 64 hex digits.
func (e Entry) String() string { return hex.EncodeToString(slices.Concat(e.Fingerprint[:], e.Key[:])) }

// ParseEntry decodes the result of Entry.String.
func ParseEntry(text string) (e Entry, ok bool) {
	b, err := hex.DecodeString(text)
	if err != nil || len(b) != len(e.Fingerprint)+len(e.Key) {
		return Entry{}, false
	}
	return Entry{[16]byte(b), Key(b[len(e.Fingerprint):])}, true
}
