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

// fields splits a line at a separator, or at blanks as awk does. A line must have exactly one field for each name: with
// another number, nobody can tell which values have moved.
type fields struct {
	sep     []byte
	members []member
}

func newFields(s Spec) (*fields, error) {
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
	members, err := newMembers(s.Fields, s.Numbers)
	return &fields{[]byte(s.Sep), members}, err
}

func (f *fields) appendMembers(_ context.Context, dst, line []byte) ([]byte, error) {
	more := true
	if len(f.sep) == 0 {
		line = skipBlanks(line)
		more = len(line) > 0
	}
	var err error // a wrong number of fields is told first, since it explains a text in a number's place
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
			dst, err = f.members[n].append(dst, text)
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
