package store

import (
	"errors"
	"sync"
	"time"
)

// Trouble is why a disk takes no writes. The zero value means that it works.
type Trouble string

// The troubles. The first two end by themselves.
const (
	DiskFull   Trouble = "full"
	DiskHung   Trouble = "hung"
	DiskFailed Trouble = "failed" // A DB tells it by the errors of its methods.
)

// hungAfter is how long a call of the file system may take. A sink's write gets as long.
const hungAfter = 10 * time.Second

var errHung = errors.New("the disk does not answer")

// troubles counts the calls that wait for a disk.
type troubles struct {
	tell func(Trouble) // It is called under mu, so that the changes arrive in their order.

	mu     sync.Mutex
	full   int
	hung   int
	noRoom error // This is the error of the last write that found the disk full.
}

// watch counts a call as hung from hungAfter on, until end is called.
func (t *troubles) watch() (end func()) {
	late := time.AfterFunc(hungAfter, func() { t.change(func() { t.hung++ }) })
	return func() {
		if !late.Stop() {
			t.change(func() { t.hung-- })
		}
	}
}

// lackRoom counts a write that has failed with err as waiting for room, until end is called.
func (t *troubles) lackRoom(err error) (end func()) {
	t.change(func() {
		t.full++
		t.noRoom = err
	})
	return func() { t.change(func() { t.full-- }) }
}

// err returns why a call waits, or nil if none does.
func (t *troubles) err() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch t.worstLocked() {
	case DiskFull:
		return t.noRoom
	case DiskHung:
		return errHung
	}
	return nil
}

func (t *troubles) change(edit func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	before := t.worstLocked()
	edit()
	after := t.worstLocked()
	if after != before && t.tell != nil {
		t.tell(after)
	}
}

func (t *troubles) worstLocked() Trouble {
	switch {
	case t.full > 0:
		return DiskFull
	case t.hung > 0:
		return DiskHung
	}
	return ""
}
