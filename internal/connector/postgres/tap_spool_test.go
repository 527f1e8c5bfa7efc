package postgres

import (
	"bytes"
	"errors"
	"io"
	"testing"
)

// Rows that spill to the file are read back in order. That also holds for a spool that is reused, and after the round
// trip through contents and load that the journal makes.
func TestSpoolSpillsToFile(t *testing.T) {
	framer := newRecordFramer(&Config{Dir: t.TempDir()})
	row := func(i byte) []byte { return bytes.Repeat([]byte{i}, bufferSegmentBytes/3) }
	for _, rows := range []byte{7, 1, 4} {
		for i := range rows {
			if err := framer.add([]byte{i}, row(i)); err != nil {
				t.Fatal(err)
			}
		}
		if err := framer.prepareToRead(); err != nil {
			t.Fatal(err)
		}
		saved, err := io.ReadAll(framer.contents())
		if err = errors.Join(err, framer.load(bytes.NewReader(saved), int64(rows))); err != nil {
			t.Fatal(err)
		}
		for i := range rows {
			key, line, err := framer.peek()
			if err != nil || key[0] != i || !bytes.Equal(line, row(i)) {
				t.Fatalf("row %d of %d is wrong: %v", i, rows, err)
			}
			framer.consumeRow(key, line)
		}
		if !framer.isEmpty() {
			t.Errorf("there are more than %d rows", rows)
		}
		framer.reset()
	}
}
