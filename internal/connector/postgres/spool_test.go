package postgres

import (
	"bytes"
	"errors"
	"io"
	"testing"
)

// Rows come back in order from the file, also when the spool is used again, and by way of a journal.
func TestRowsSpill(t *testing.T) {
	c := newCutter(&Config{Dir: t.TempDir()})
	row := func(i byte) []byte { return bytes.Repeat([]byte{i}, chunkBytes/3) }
	for _, rows := range []byte{7, 1, 4} {
		for i := range rows {
			if err := c.add([]byte{i}, row(i)); err != nil {
				t.Fatal(err)
			}
		}
		if err := c.seal(); err != nil {
			t.Fatal(err)
		}
		kept, err := io.ReadAll(c.contents())
		if err = errors.Join(err, c.load(bytes.NewReader(kept), int64(rows))); err != nil {
			t.Fatal(err)
		}
		for i := range rows {
			key, line, err := c.peek()
			if err != nil || key[0] != i || !bytes.Equal(line, row(i)) {
				t.Fatalf("row %d of %d is wrong: %v", i, rows, err)
			}
			c.drop(key, line)
		}
		if !c.empty() {
			t.Errorf("there are more than %d rows", rows)
		}
		c.clear()
	}
}
