package lookup

import (
	"context"
	"fmt"

	"weir/internal/configkey"
	"weir/internal/step/jq"
	"weir/stream"
)

const (
	// indexBytesMax is the most memory of a file's rows, or of one answer of a database.
	indexBytesMax = 1 << 30
	// entryBytes is about what a map needs for a row, beside its key and its text.
	entryBytes = 64
	// keyBytesMax is the most that the filter of the key may give for one row.
	keyBytesMax = 1 << 20
)

// index collects the rows of a file under their keys.
type index struct {
	spec    *Spec
	machine *jq.Machine
	rows    Rows
	bytes   int
}

func newIndex(s *Spec, key *jq.Program) *index {
	return &index{spec: s, machine: key.NewMachine(keyBytesMax), rows: Rows{byKey: make(map[string]string)}}
}

// add adds a row, unless it has no key.
func (x *index) add(ctx context.Context, row []byte) error {
	if err := x.machine.Load(row); err != nil {
		return badTable("%w", err)
	}
	values, err := x.machine.Run(ctx, 0)
	switch {
	case err != nil:
		return badTable("key %s: %w", x.spec.Key, err)
	case len(values) > 1:
		return badTable("key %s has %d values: put several fields in an array, as in [.country, .zip]", x.spec.Key, len(values))
	case len(values) == 0:
		return nil
	}
	text, ok := AppendKey(nil, values[0])
	if !ok {
		return nil
	}
	key := string(text)
	if _, repeated := x.rows.byKey[key]; repeated {
		return repeatedKey(string(values[0].AppendJSON(nil)))
	}
	x.rows.byKey[key] = string(row)
	x.bytes += len(key) + len(row) + entryBytes
	if x.spec.CSV {
		x.bytes += x.rows.notePadding(key)
	}
	return checkSize(x.bytes)
}

func repeatedKey(key string) error {
	return badTable("two rows have the key %s: remove one, or choose a key that is unique", configkey.Truncate(key))
}

func checkSize(bytes int) error {
	if bytes > indexBytesMax {
		return badTable("its rows take more than %d MiB of memory: use a database, or fewer columns", indexBytesMax>>20)
	}
	return nil
}

// tableError stops the run as a stream.ConfigError does, since no line is to blame.
type tableError struct{ error }

func (e tableError) Unwrap() error { return e.error }

// ExitCode is EX_DATAERR of sysexits.h.
func (tableError) ExitCode() int { return 65 }

func badTable(format string, args ...any) error {
	return tableError{&stream.ConfigError{Err: fmt.Errorf(format, args...)}}
}
