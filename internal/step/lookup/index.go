package lookup

import (
	"bytes"
	"context"
	"fmt"

	"weir/internal/configkey"
	"weir/internal/expr/jq"
	"weir/stream"
)

const (
	// maxIndexBytes limits the memory for the rows of a file, or for the result of one database query.
	maxIndexBytes = 1 << 30
	// entryOverheadBytes is the approximate memory of a map entry, excluding its key and its row.
	entryOverheadBytes = 64
	// maxKeyBytes limits the size of a row's key.
	maxKeyBytes = 1 << 20
)

// indexBuilder builds the in-memory index for a lookup step whose table is a file. For each input line, the step finds
// the row of the table that has the same key. The builder runs the key filter, a jq filter that yields a row's key, on each
// row. It rejects duplicate keys and files that are too large.
type indexBuilder struct {
	spec         *Spec
	filterRunner *jq.Machine // runs the key filter
	keyFields    keyFields
	rows         Rows
	sizeBytes    int
}

func newIndexBuilder(s *Spec, key *jq.Program) *indexBuilder {
	return &indexBuilder{spec: s, filterRunner: key.NewMachine(maxKeyBytes), keyFields: keyFieldsOf(s, key),
		rows: Rows{byKey: make(map[string]string)}}
}

// add indexes a row. A row without a key is skipped.
func (b *indexBuilder) add(ctx context.Context, row []byte) error {
	if err := b.filterRunner.Load(row); err != nil {
		return newTableError("%w", err)
	}
	respelled, err := b.keyFields.respell(row)
	if err != nil {
		return newTableError("it %w", err)
	}
	if !bytes.Equal(respelled, row) {
		return b.add(ctx, respelled)
	}
	values, err := b.filterRunner.Run(ctx, 0) // 0 is the index of the only filter
	switch {
	case err != nil:
		return newTableError("key %s: %w", b.spec.Key, err)
	case len(values) > 1:
		return newTableError("key %s has %d values: put several fields in an array, as in [.country, .zip]", b.spec.Key, len(values))
	case len(values) == 0:
		return nil
	}
	// AppendKey encodes the value as the text that lookups compare. It reports false for a value that can match nothing, such
	// as null.
	text, ok := AppendKey(nil, values[0])
	if !ok {
		return nil
	}
	key := string(text)
	if _, repeated := b.rows.byKey[key]; repeated {
		return duplicateKeyError(string(values[0].AppendJSON(nil)))
	}
	b.rows.byKey[key] = string(row)
	b.sizeBytes += len(key) + len(row) + entryOverheadBytes
	// CSV fields are strings, so a key such as "7.0" would not match the number 7. indexPaddedKey also indexes such a key
	// without its trailing zeros, and returns the memory that this takes.
	if b.spec.CSV {
		b.sizeBytes += b.rows.indexPaddedKey(key)
	}
	return checkRowsSize(b.sizeBytes)
}

func duplicateKeyError(key string) error {
	return newTableError("two rows have the key %s: remove one, or choose a key that is unique", configkey.Truncate(key))
}

func checkRowsSize(bytes int) error {
	if bytes > maxIndexBytes {
		return newTableError("its rows take more than %d MiB of memory: use a database, or fewer columns", maxIndexBytes>>20)
	}
	return nil
}

// tableError reports an invalid lookup table. It wraps a stream.ConfigError, so that it stops the run. A dead letter would
// be wrong, because no input line is at fault.
type tableError struct{ error }

func (e tableError) Unwrap() error { return e.error }

// ExitCode returns EX_DATAERR from sysexits.h.
func (tableError) ExitCode() int { return 65 }

func newTableError(format string, args ...any) error {
	return tableError{&stream.ConfigError{Err: fmt.Errorf(format, args...)}}
}
