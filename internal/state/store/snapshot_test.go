package store

import (
	"bytes"
	"errors"
	"testing"
)

func TestSnapshotIgnoresLaterCommits(t *testing.T) {
	l := OpenInMemory()
	defer l.Close()
	var before, after Batch
	before.Set([]byte("a"), []byte("1"))
	before.Set([]byte("b"), []byte("2"))
	after.DeleteRange(nil, nil)
	after.Set([]byte("c"), []byte("3"))
	if err := l.Commit(t.Context(), &before); err != nil {
		t.Fatal(err)
	}
	snapshot, err := l.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Close()
	var got []byte
	err = errors.Join(l.Commit(t.Context(), &after), snapshot.Chunks(1, func(b *Batch) error {
		got = append(got, b.Bytes()...)
		return nil
	}))
	if err != nil || !bytes.Equal(got, before.Bytes()) {
		t.Errorf("got %q and %v, want %q", got, err, before.Bytes())
	}
}
