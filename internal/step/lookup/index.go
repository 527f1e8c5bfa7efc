package lookup

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"weir/internal/base/field"
	"weir/internal/base/keys"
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

// AppendKey appends the text by which a value is matched, so the string "7" has the key of the number 7. The items of an array are
// matched in the same way. It reports false for null, and for an array with null in it: these match nothing, as in SQL.
func AppendKey(dst []byte, v jq.Value) ([]byte, bool) {
	switch v.Kind() {
	case jq.Null:
		return dst, false
	case jq.String:
		return v.AppendText(dst), true
	case jq.Array:
		dst = append(dst, 0xff) // No text in UTF-8 has this byte.
		for _, item := range field.Members(v.AppendKey(nil)) {
			switch jq.KindOf(item) {
			case jq.Null:
				return dst, false
			case jq.String:
				item = field.AppendText(nil, item)
			}
			dst = append(binary.AppendUvarint(dst, uint64(len(item))), item...)
		}
		return dst, true
	}
	return v.AppendKey(dst), true
}

// index collects rows under their keys.
type index struct {
	spec    *Spec
	machine *jq.Machine
	rows    Rows
	bytes   int
}

func newIndex(s *Spec, key *jq.Program) *index {
	return &index{spec: s, machine: key.Machine(keyBytesMax), rows: make(Rows)}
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
	key, ok := AppendKey(nil, values[0])
	if !ok || len(key) == 0 && x.spec.CSV { // An empty cell is the null of CSV.
		return nil
	}
	if _, repeated := x.rows[string(key)]; repeated {
		return badTable("two rows have the key %s: remove one, or choose a key that is unique", keys.Clip(string(values[0].AppendJSON(nil))))
	}
	x.bytes += len(key) + len(row) + entryBytes
	if x.bytes > indexBytesMax {
		return badTable("its rows take more than %d MiB of memory: use a database, or fewer columns", indexBytesMax>>20)
	}
	text := string(row)
	x.rows[string(key)] = text
	if x.spec.CSV && paddedNumber.Match(key) {
		x.rows[numberMark+strings.TrimSuffix(strings.TrimRight(string(key), "0"), ".")] = text
	}
	return nil
}

// paddedNumber matches a fraction that ends in zeros, as spreadsheets write 7.0 or 1.50, or that begins with so many that its
// number is printed with an exponent.
var paddedNumber = regexp.MustCompile(`^-?(\d+\.\d*0|0\.0000\d+)$`)

// numberMark begins the second key of such a cell. Only a number looks there, since the texts 1.1 and 1.10 may be two versions.
const numberMark = "\xfe"

// Match returns the row for a value and its key, or "".
func (r Rows) Match(v jq.Value, key []byte) string {
	row, found := r[string(key)]
	if found || v.Kind() != jq.Number {
		return row
	}
	if bytes.Contains(key, []byte("e-")) { // The key of a small fraction has an exponent, and its cell may have none.
		f, _ := strconv.ParseFloat(string(key), 64) // It was printed from a float.
		key = strconv.AppendFloat(nil, f, 'f', -1, 64)
	}
	return r[numberMark+string(key)]
}

// tableError stops the run as a stream.ConfigError does, since no line is to blame.
type tableError struct{ error }

func (e tableError) Unwrap() error { return e.error }

// ExitCode is EX_DATAERR of sysexits.h.
func (tableError) ExitCode() int { return 65 }

func badTable(format string, args ...any) error {
	return tableError{&stream.ConfigError{Err: fmt.Errorf(format, args...)}}
}
