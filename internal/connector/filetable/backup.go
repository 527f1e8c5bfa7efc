package filetable

// A backup copies rows instead of the database, because a restore may put the taps and sinks of several nodes on one.
// The rows are in frames, each of which has keys and values with their lengths.

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"io"

	"weir/internal/backupfile"
	"weir/internal/base/varint"
)

// AllSinks stands for the outputs where Export and Import expect a tap. It is not a valid name for a role.
const AllSinks = "+sinks"

// frameBytes is the size at which a frame is full. Import commits one frame at a time.
const frameBytes = 1 << 20

func (tx *Tx) rowsOf(tap string) (_ bucket, keyPrefix []byte) {
	if tap == AllSinks {
		return tx.outputs, nil
	}
	return tx.inputs, []byte(tap + "\x00")
}

// Export writes the rows of a tap. The table is locked meanwhile, so w must be quick.
func (t *Table) Export(tap string, w io.Writer) (err error) {
	var frame []byte
	flush := func() {
		if len(frame) > 0 && err == nil {
			err = backupfile.WriteFrame(w, frame)
		}
		frame = frame[:0]
	}
	viewErr := t.View(func(tx *Tx) {
		rows, prefix := tx.rowsOf(tap)
		tx.each(rows, func(key, value []byte) {
			if bytes.HasPrefix(key, prefix) {
				frame = varint.AppendBytes(varint.AppendBytes(frame, key), value)
			}
			if len(frame) >= frameBytes {
				flush()
			}
		})
	})
	flush()
	return cmp.Or(viewErr, err)
}

// Import adds the rows that Export has written for a tap. Of two rows with one key, that of the later version stays.
func (t *Table) Import(tap string, r io.Reader) error {
	for {
		frame, err := backupfile.ReadFrame(r, new(bytes.Buffer), 2*frameBytes)
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		in := varint.Reader{Rest: frame}
		err = t.Update(func(tx *Tx) {
			rows, _ := tx.rowsOf(tap)
			for len(in.Rest) > 0 && !in.Short {
				key, value := in.Bytes(), in.Bytes()
				if stored := rows.Get(key); !in.Short && (stored == nil || readAtOf(stored) < readAtOf(value)) {
					tx.put(rows, key, value)
				}
			}
		})
		if err != nil || in.Short {
			return cmp.Or(err, io.ErrUnexpectedEOF)
		}
	}
}

// readAtOf returns the Version.ReadAt with which each stored value starts.
func readAtOf(value []byte) uint64 {
	readAt, _ := binary.Uvarint(value)
	return readAt
}
