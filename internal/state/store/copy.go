package store

import (
	"bytes"
	"context"
)

// This file has what a replica needs of a store. Only one of the methods that take a context may run at a time.

// ReplicaMeta is what a replica keeps beside the content of its store.
type ReplicaMeta struct {
	Epoch    uint64 // the latest in which it has led or followed
	Promised uint64 // the store of the candidate that it may have proposed as the backup in Epoch; 0: none
	Version  Version
}

// Version names the content of a store. The zero value is that of a new one.
type Version struct {
	Commits uint64
	Tag     uint64 // is random, since two owners may each have begun a commit of that number
}

// ReplicaMeta returns what was last written.
func (l *Local) Meta() ReplicaMeta { return l.head().Meta }

// PinView hides all further writes from Get and Scan, until Release.
func (l *Local) PinView() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	err := l.viewLocked()
	l.held = err == nil
	return err
}

// UnpinView ends a Hold.
func (l *Local) UnpinView() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.held = false
	l.refreshLocked()
}

// Write applies a batch and stores m, atomically and durably.
func (l *Local) Write(ctx context.Context, b *Batch, m ReplicaMeta) error {
	return l.use(func(h header) error { return l.writeHeader(ctx, header{h.ID, h.Space, m}, part{h.Space, b}) })
}

// ReadChunk returns a batch of about size bytes that sets the keys from from on, as they were last written, even during a Hold.
// The next piece begins at next; nil: this is the last.
func (l *Local) ReadChunk(from []byte, size int) (b *Batch, next []byte, err error) {
	b = new(Batch)
	err = l.use(func(h header) error {
		return l.db.disk.wrap(l.db.scan(h.Space, from, func(key, value []byte) bool {
			if b.Size() > 0 && b.Size()+len(value) > size {
				next = bytes.Clone(key)
				return false
			}
			b.Set(key, value)
			return true
		}))
	})
	return b, next, err
}

// ClearStaging drops what WriteStaging has written.
func (l *Local) ClearStaging(ctx context.Context) error {
	return l.use(func(h header) error {
		empty := true
		err := l.db.scan(h.Space.spare(), nil, func(_, _ []byte) bool {
			empty = false
			return false
		})
		if err != nil || empty {
			return l.db.disk.wrap(err)
		}
		return l.db.write(ctx, false, erase(h.Space.spare()))
	})
}

// WriteStaging applies a batch to a second content, which reads do not see.
func (l *Local) WriteStaging(ctx context.Context, b *Batch) error {
	return l.use(func(h header) error { return l.db.write(ctx, false, part{h.Space.spare(), b}) })
}

// PromoteStaging replaces the content by the second one and stores m, atomically and durably.
func (l *Local) PromoteStaging(ctx context.Context, m ReplicaMeta) error {
	return l.use(func(h header) error { return l.writeHeader(ctx, header{h.ID, h.Space.spare(), m}, erase(h.Space)) })
}

func (l *Local) writeHeader(ctx context.Context, h header, with part) error {
	if err := l.db.write(ctx, true, with, l.describe(h)); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.header = h
	l.refreshLocked()
	return nil
}
