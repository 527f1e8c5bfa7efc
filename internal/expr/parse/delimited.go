package parse

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// delimitedFormat splits a line at a separator, or at runs of spaces and tabs as awk does, and outputs each field as a
// member of a JSON object. The step's settings list the names of the fields. A line must have exactly one field for
// each name, because with a missing or extra field there is no telling which value belongs to which name.
type delimitedFormat struct {
	sep     []byte // empty to split at spaces and tabs
	members []outputMember
}

func newDelimitedFormat(s Spec) (*delimitedFormat, error) {
	if strings.Contains(s.Sep, "\n") {
		return nil, errors.New("sep has a newline, which no line has")
	}
	for i, name := range s.Fields {
		if name == "" {
			return nil, fmt.Errorf("field %d has no name", i+1)
		}
		if slices.Contains(s.Fields[:i], name) {
			return nil, fmt.Errorf("fields names %q twice", name)
		}
	}
	// s.Numbers names the fields that are output as numbers instead of strings.
	members, err := newMembers(s.Fields, s.Numbers)
	return &delimitedFormat{[]byte(s.Sep), members}, err
}

// appendMembers appends the fields of line to dst as JSON members, each preceded by a comma.
func (f *delimitedFormat) appendMembers(_ context.Context, dst, line []byte) ([]byte, error) {
	more := true
	if len(f.sep) == 0 {
		line = skipBlanks(line)
		more = len(line) > 0
	}
	// An invalid value is reported only after all fields have been counted. A wrong number of fields takes precedence,
	// because it is the likely reason why there is text where a number should be.
	var err error
	n := 0
	for ; more; n++ {
		var text []byte
		if len(f.sep) > 0 {
			text, line, more = bytes.Cut(line, f.sep)
		} else {
			text, line = cutWord(line)
			line = skipBlanks(line)
			more = len(line) > 0
		}
		if n < len(f.members) && err == nil {
			dst, err = f.members[n].appendValue(dst, text)
		}
	}
	if n != len(f.members) {
		sep := "blanks"
		if len(f.sep) > 0 {
			sep = strconv.Quote(string(f.sep))
		}
		return nil, fmt.Errorf("expected %d fields separated by %s, but the line has %d", len(f.members), sep, n)
	}
	return dst, err
}
