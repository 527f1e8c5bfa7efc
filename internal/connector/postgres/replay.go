package postgres

// How a reader continues the generation of an earlier one.

import (
	"bytes"
	"context"
	"fmt"
	"math"

	"weir/stream"
)

// replay fills the spool with the next page of the journal.
func (r *tableReader) replay(ctx context.Context) error {
	first := r.unread[0]
	m, last, err := r.journal.read(first, &r.cutter)
	if stream.ExitCode(err) != 0 {
		return err
	}
	if err != nil {
		return fmt.Errorf("%w: read %s: %v", stream.ErrReset, r.journal.path(first), err)
	}
	r.unread = r.unread[1:]
	r.mark = m
	r.lastPage = last
	r.cutter.key = append(r.cutter.key[:0], m.after...)
	if r.empty() || first >= r.journal.stale {
		return nil
	}
	return r.insist(ctx, r.refresh)
}

// refresh has the cutter take the rows of the page as they are now. A run that was stopped may have failed on one of them, which the
// user has corrected since. Each row stays in its record, so the records without a change keep their IDs.
func (r *tableReader) refresh(ctx context.Context) error {
	m := r.mark
	why, err := r.look(ctx, &m)
	if err != nil {
		return err
	}
	now := &revision{byKey: make(map[string]string), lines: make(map[string]int)}
	r.revise = func(key, line []byte) ([]byte, error) {
		revised, err := now.of(key, line)
		switch {
		case r.journal.receipts.has(r.mark.number):
			return line, nil
		case !bytes.Equal(revised, line):
			r.journal.receipts.note(r.mark.number, false)
		}
		return revised, err
	}
	if why != "" { // The table is another one, and the next page is its first.
		return nil
	}
	s := r.statement().rest(m)
	return r.fetch(ctx, s.where("%s", s.compare("<=", key(r.lastKey))), math.MaxInt32, now.add)
}

// revision has the rows of a page as they are now.
type revision struct {
	byKey map[string]string
	lines map[string]int // how many rows have each line
	ties  bool           // some rows have equal keys
}

func (v *revision) add(key, line []byte) error {
	text := string(line)
	v.byKey[string(key)] = text
	v.lines[text]++
	v.ties = v.ties || len(key) == 0
	return nil
}

// of returns what has become of a row. That is empty if the row was deleted, or has moved to a later round.
func (v *revision) of(key, line []byte) ([]byte, error) {
	v.ties = v.ties || len(key) == 0
	switch {
	case v.lines[string(line)] > 0:
		v.lines[string(line)]--
		return line, nil
	case v.ties:
		return nil, fmt.Errorf("%w: a row has changed, and no unique key tells which", stream.ErrReset)
	}
	return []byte(v.byKey[string(key)]), nil
}
