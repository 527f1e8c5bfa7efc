// Package dead stores dead letters: records that a role could not handle, each with the reason, until a user replays or
// drops them.
//
// A Store is one bbolt file. Put returns once the dead letter would survive a power failure. It is idempotent: the same
// record of the same role is one dead letter, however often the role fails on it. Only the disk bounds the number of
// dead letters, and the limits of a record bound the size of each.
//
// The package runs nothing in the background. bbolt starts goroutines to batch transactions, but they exit when the
// calls that started them return.
package dead

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"weir/internal/failure/reasoncode"
	"weir/internal/record/brokermsg"
)

const (
	// maxReasonBytes and maxStderrBytes are the lengths to which a dead letter's reason and the end of its program's
	// stderr are truncated. They match the longest reason that the wire protocol (stream/wire) carries.
	maxReasonBytes = 8 << 10
	maxStderrBytes = 8 << 10
	// idDigits is the length of a dead letter's ID, in hex digits.
	idDigits = 16
)

// Letter is the metadata of a dead letter. The record itself is its Content.
type Letter struct {
	ID       string            `json:"id"` // 16 hex digits, derived from Pipeline, Role and Record
	TimeMS   int64             `json:"time_ms"`
	Pipeline string            `json:"pipeline"`
	Role     string            `json:"role"`             // the role that failed, to which a replay sends the record
	Node     string            `json:"node"`             // the node that made the record a dead letter
	Keeper   string            `json:"keeper,omitempty"` // the node whose disk stores the dead letter
	From     string            `json:"from,omitempty"`   // the upstream role
	Port     string            `json:"port,omitempty"`   // set if the record is an output of Role that had nowhere to go, because this port has no edge
	Attempts int               `json:"attempts"`
	Reason   string            `json:"reason"`
	Stderr   string            `json:"stderr,omitempty"` // the end of the program's stderr
	Record   string            `json:"record"`           // the record's ID
	Key      string            `json:"key,omitempty"`
	Header   map[string]string `json:"header,omitempty"`
	Bytes    int               `json:"bytes"`             // size of the record's body
	Excerpt  string            `json:"excerpt,omitempty"` // the start of the body; set only in lists

	// Code classifies Reason. It is empty unless the failure has a remedy of its own.
	Code reasoncode.Code `json:"code,omitempty"`

	// Replaced names the input that was read in a newer version after the record had failed on its way to an upsert table.
	// Only a replay with --overwrite-rows sends such a record.
	Replaced string `json:"replaced,omitempty"`

	// Fork is the name of the fork, for a record that failed between a fork and its merge.
	Fork string `json:"fork,omitempty"`
	// SequencePath is the position of such a record within its fork.
	SequencePath []byte `json:"trail,omitempty"`
	// Part marks an entry that has not failed itself. When one branch of a fork fails, the merge stores the results of the
	// other branches, its parts, here. A replay of the failed branch can then complete the merge. Parts are neither listed
	// nor counted as dead letters.
	Part bool `json:"part,omitempty"`
}

// Content is the data of a dead letter's record, byte for byte.
type Content struct {
	Key    []byte
	Header map[string]string
	Body   []byte
}

// Of returns the qualified name of the role that failed, as pipeline/role.
func (l Letter) Of() string { return l.Pipeline + "/" + l.Role }

// Cursor returns the dead letter's position in a list, for Filter.After. Lists are in descending order of cursors.
func (l Letter) Cursor() string { return fmt.Sprintf("%016x%s", l.TimeMS, l.ID) }

// Filter selects dead letters. The zero value selects all.
type Filter struct {
	Name   string `json:"name,omitempty"`   // PIPELINE, or PIPELINE/ROLE
	Prefix string `json:"prefix,omitempty"` // a prefix of the dead letter's ID
	Record string `json:"record,omitempty"` // a prefix of the record's ID, which starts with the ID of the partition that it comes from
	Limit  int    `json:"limit,omitempty"`  // return only this many, the newest; 0 means no limit
	After  string `json:"after,omitempty"`  // only those that a list has after the one with this Cursor

	BeforeMS int64 `json:"before_ms,omitempty"` // only those older than this Unix time in milliseconds; 0 means no limit
	Parts    bool  `json:"parts,omitempty"`     // include the parts that merges have stored

	// KeptUntilMS, unless it is 0, excludes the dead letters that may have existed at this Unix time in milliseconds. That
	// covers all which have failed again in a replay, because they have got a new time.
	KeptUntilMS int64 `json:"kept_until_ms,omitempty"`
}

func (f Filter) matches(l *Letter) bool {
	if f.KeptUntilMS != 0 && (l.TimeMS <= f.KeptUntilMS || l.Header[brokermsg.HeaderDeadLetterID] != "") {
		return false
	}
	if f.After != "" && l.Cursor() >= f.After {
		return false
	}
	return (f.Parts || !l.Part) && (f.Name == "" || f.Name == l.Pipeline || f.Name == l.Of()) && (f.BeforeMS == 0 || l.TimeMS < f.BeforeMS) &&
		strings.HasPrefix(l.ID, f.Prefix) && strings.HasPrefix(l.Record, f.Record)
}

// ErrNone is returned when a dead letter does not exist.
var ErrNone = errors.New("there is no such dead letter: it was replayed or dropped, or never existed")

// ErrDamaged is returned when the data on disk is corrupt.
var ErrDamaged = errors.New("the file is damaged")

// preferredID derives a dead letter's ID from its pipeline, role and record. The ID is only preferred, because the hash
// may collide with that of another dead letter. The Store then tries the following numbers.
func (l *Letter) preferredID() uint64 {
	h := sha256.Sum256([]byte(l.Pipeline + "\x00" + l.Role + "\x00" + l.Record))
	return binary.BigEndian.Uint64(h[:])
}

func formatID(n uint64) string { return fmt.Sprintf("%016x", n) }

// CheckPrefix returns an error if text is not a valid prefix of a dead letter's ID.
func CheckPrefix(text string) error {
	if text == "" || len(text) > idDigits || strings.Trim(text, "0123456789abcdef") != "" {
		return fmt.Errorf("%.40q is not a dead letter id or prefix: use 1 to %d characters from 0-9 and a-f", text, idDigits)
	}
	return nil
}

// truncateTexts shortens Reason and Stderr to their limits, at character boundaries. It keeps the start of Reason and
// the end of Stderr.
func (l *Letter) truncateTexts() {
	if n := maxReasonBytes; n < len(l.Reason) {
		for n > 0 && !utf8.RuneStart(l.Reason[n]) {
			n--
		}
		l.Reason = l.Reason[:n]
	}
	if n := len(l.Stderr) - maxStderrBytes; n > 0 {
		for ; n < len(l.Stderr) && !utf8.RuneStart(l.Stderr[n]); n++ {
		}
		l.Stderr = l.Stderr[n:]
	}
}

// Encode serializes the content as one JSON line with the key and headers, followed by the raw body.
func (c Content) Encode() []byte {
	keyAndHeaders := [][]byte{c.Key} // as bytes, because JSON strings would replace invalid UTF-8
	for name, value := range c.Header {
		keyAndHeaders = append(keyAndHeaders, []byte(name), []byte(value))
	}
	b, _ := json.Marshal(keyAndHeaders) // encoding byte slices cannot fail
	return append(append(b, '\n'), c.Body...)
}

// Decode parses the result of Encode. The returned body points into b.
func Decode(b []byte) (Content, error) {
	line, body, ok := bytes.Cut(b, []byte{'\n'})
	var keyAndHeaders [][]byte
	if err := json.Unmarshal(line, &keyAndHeaders); err != nil || !ok || len(keyAndHeaders)%2 == 0 {
		return Content{}, fmt.Errorf("%w: a record", ErrDamaged)
	}
	c := Content{Key: keyAndHeaders[0], Body: body}
	for i := 1; i < len(keyAndHeaders); i += 2 {
		if c.Header == nil {
			c.Header = make(map[string]string)
		}
		c.Header[string(keyAndHeaders[i])] = string(keyAndHeaders[i+1])
	}
	return c, nil
}
