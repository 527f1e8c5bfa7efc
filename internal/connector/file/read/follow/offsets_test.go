package follow

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"testing"

	"weir/internal/base/delta"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/readhistory"
)

func largeOffsetStore() OffsetStore {
	store := OffsetStore{format: FormatGlob, entries: make(map[string]string)}
	for i := range 5000 {
		store.entries[fmt.Sprintf("/var/log/%d.log", i)] = fmt.Sprint(filepos.Hash64(fmt.Append(nil, i)))
	}
	return store
}

// The journals of two generations share their offsets, and complete a history that the Raft log has truncated.
func TestJournalRefersToLargeOffsets(t *testing.T) {
	dir, store := t.TempDir(), largeOffsetStore()
	for range 2 {
		store.generationID++
		j := &recordJournal{dir: dir, generationID: store.generationID}
		if err := j.appendBatch(0, journalRecord{body: []byte("a")}.appendTo(nil), store.clone); err != nil {
			t.Fatal(err)
		}
		if size, _ := j.file.Seek(0, io.SeekCurrent); size > 100 || j.isWorthEmptying() {
			t.Errorf("the segment has %d bytes, or would be replaced by all offsets", size)
		}
		j.close()
		got, records := j.recover(decodeOffsetStore(store.encode()[:100]))
		if got.recordSerial != store.recordSerial || !maps.Equal(got.entries, store.entries) || len(records) != 1 {
			t.Errorf("recovered %d offsets and %d records, want %d and 1", len(got.entries), len(records), len(store.entries))
		}
	}
}

func TestNewOffsetChangesLittleOfEncodedStore(t *testing.T) {
	store := largeOffsetStore()
	before := store.encode()
	store.entries["/var/log/1.log"] = "a longer offset than the one before"
	after := store.encode()
	if got := decodeOffsetStore(after); got.truncated || !maps.Equal(got.entries, store.entries) {
		t.Errorf("decoded %d entries, want %d", len(got.entries), len(store.entries))
	}
	if patch := delta.Diff(before, after); len(patch) > len(after)/10 {
		t.Errorf("%d of %d bytes have changed", len(patch), len(after))
	}
}

func FuzzGoneList(f *testing.F) {
	var sum filepos.TrailingChecksum
	sum.Update(make([]byte, filepos.ChecksumPageBytes+1), 0)
	f.Add(filepos.DepartedList{{Size: 1, NoticedAt: 2, TrailingSum: sum}}.Append(nil))
	f.Fuzz(func(t *testing.T, stored []byte) {
		gone := filepos.DecodeDeparted(stored)
		pass, _ := readhistory.Decode(readhistory.History{Departed: gone}.Encode())
		followed := decodeOffsetStore(OffsetStore{format: FormatFileAcked, entries: map[string]string{keyDeparted: string(gone.Append(nil))}}.encode())
		if !slices.Equal(pass.Departed, gone) || !slices.Equal(followed.Departed(), gone) {
			t.Errorf("got %v and %v, want %v", pass.Departed, followed.Departed(), gone)
		}
	})
}
