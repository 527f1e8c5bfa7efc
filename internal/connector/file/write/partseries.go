package write

// This file has how the files of a series keep one schema: a sink looks at the newest one that is there.

import (
	"bytes"
	"cmp"
	"context"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/internal/connector"
	"weir/internal/connector/fileseries"
	"weir/stream"
)

// headerBytesMax is the most that is read of a file to find its header.
const headerBytesMax = 4 << 20

// InspectFunc reads an output of an earlier run. The file is valid during the call.
type InspectFunc func(name string, file *io.SectionReader) error

// earlierColumns returns the schema and the name of the newest output that stays, or nil. One that cannot be read costs only a warning.
func (s *parts) earlierColumns(ctx context.Context) (schema []byte, name string, _ error) {
	e, ok := s.encoding.(connector.SeriesEncoding)
	if !ok || s.target == nil {
		return nil, "", nil
	}
	err := s.target.newest(ctx, func(path string, file *io.SectionReader) (err error) {
		name = path
		schema, err = e.SchemaOf(path, file)
		return err
	})
	if err != nil && name != "" && ctx.Err() == nil {
		s.cfg.Log.Warn("the columns of an earlier file cannot be taken over, so new files may have others", "file", name, "err", err)
		return nil, "", nil
	}
	return schema, name, err
}

// inherit gives a sink that would guess its columns those of the outputs that are there.
func (s *parts) inherit(ctx context.Context) error {
	schema, name, err := s.earlierColumns(ctx)
	if err != nil {
		return err
	}
	s.compared = true
	if schema == nil {
		return nil
	}
	s.inherited = name
	err = s.encoding.RestoreSchema(schema)
	s.noteColumns()
	return err
}

// startAnew is the way to a series with other columns.
func (s *parts) startAnew() string {
	if _, local := s.target.(*partFiles); local {
		return "write to a new directory, or run --from-start, which deletes the written files"
	}
	return "write below a new prefix"
}

// advise completes the remedy for a line that does not fit the guessed columns of several files.
func (s *parts) advise(err error) error {
	if s.target == nil || (fileseries.Series{Name: s.cfg.Template}).Prefix() == s.cfg.Template || !strings.Contains(err.Error(), connector.InferredSchemaPhrase) {
		return err
	}
	if s.inherited != "" {
		return fmt.Errorf("%w; files such as %s keep their columns, so also %s", err, s.inherited, s.startAnew())
	}
	return fmt.Errorf("%w; written files keep their columns, so also %s", err, s.startAnew())
}

// review looks, before the first rows are stored, for columns with which others could not read all files as one table.
func (s *parts) review(ctx context.Context) error {
	if s.reviewed || s.encoding == nil || s.learning || len(s.filled) == 0 {
		return nil
	}
	column := s.doubled()
	if column != "" && s.cfg.Hive {
		return &stream.ConfigError{Err: fmt.Errorf("the output has the column %s, which hive leaves out: %s", column, s.startAnew())}
	}
	if !s.compared {
		schema, name, err := s.earlierColumns(ctx)
		if err != nil {
			return err
		}
		if schema != nil && !bytes.Equal(schema, s.encoding.Schema()) {
			s.cfg.Log.Warn("new files get other columns or types than those that are there, and readers expect one schema", "file", name,
				"remedy", s.startAnew())
		}
	}
	s.reviewed = true
	if column != "" {
		s.cfg.Log.Warn("a column is both in the files and in the names of their directories, which pyarrow and pandas refuse", "column", column,
			"remedy", "set hive: true on the sink")
	}
	hidden := slices.IndexFunc(s.layout.Keys, func(key string) bool { return key[0] == '_' || key[0] == '.' })
	if hidden >= 0 {
		s.cfg.Log.Warn("pyarrow and Spark skip directories that begin with an underscore or a dot", "key", s.layout.Keys[hidden], "remedy", "choose another key")
	}
	return nil
}

// newest implements target. Other nodes write to the same series, and a run that replaces files must know which.
func (s *partFiles) newest(_ context.Context, look InspectFunc) error {
	m := &s.manifest
	if s.only != "" && (!s.learning || !m.disk.Exists(s.pathOf(s.only))) { // Adding rows to the only file compares its columns.
		return nil
	}
	all := fileseries.Series{Name: strings.ReplaceAll(cmp.Or(s.cfg.OnAllNodes, s.cfg.Template), "{node}", "{json:node}")}
	dir, below := locate(all)
	names := fileseries.Series{Name: below}
	found := []string{below}
	if all.Prefix() != all.Name {
		found = m.disk.Find(dir, names)
	}
	coming := s.coming()
	numberOf := names.Numbers()
	path, highest := "", int64(-1)
	for _, name := range found {
		other, n := filepath.Join(dir, name), numberOf(name)
		_, written := m.Files[xxh3.HashString(name)]
		ours := n > 0 || written || s.only != "" // A name such as {json:app}.csv also fits files of others.
		if ours && !coming[other] && (n > highest || n == highest && other > path) {
			path = other
			highest = n
		}
	}
	if path == "" {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil // A reader may have taken it.
	}
	defer f.Close() // It is only read.
	info, err := f.Stat()
	if err != nil {
		return err
	}
	return look(path, io.NewSectionReader(f, 0, info.Size()))
}

// replaces reports whether the run replaces each file of an earlier one for which it has lines.
func (s *partFiles) replaces() bool {
	return !s.numbered && s.manifest.Start != "" && !s.cfg.Append
}

// coming returns the paths of the files that the waiting rows will replace.
func (s *partFiles) coming() map[string]bool {
	paths := make(map[string]bool)
	if !s.replaces() {
		return paths
	}
	for _, name := range s.first.names {
		paths[s.pathOf(s.layout.EscapeForReaders(string(name)))] = true
	}
	for _, p := range s.filled {
		paths[s.pathOf(p.name)] = true
	}
	return paths
}

func (s *partObjects) newest(ctx context.Context, look InspectFunc) error {
	return s.objects.InspectNewest(ctx, look)
}

func (s *partStream) newest(context.Context, InspectFunc) error { return nil }

// HasColumn implements connector.SeriesEncoding.
func (e *csvEncoding) HasColumn(column string) bool { return slices.Contains(e.names, column) }

// SchemaOf implements connector.SeriesEncoding.
func (e *csvEncoding) SchemaOf(name string, file *io.SectionReader) (_ []byte, err error) {
	if file.Size() == 0 {
		return nil, nil
	}
	text := io.Reader(file)
	if packing := packingOf(name); packing != nil {
		text, err = packing.open(file)
		if err != nil {
			return nil, err
		}
	}
	names, err := csv.NewReader(io.LimitReader(text, headerBytesMax)).Read()
	if err == io.EOF {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for i, name := range names {
		guarded, found := strings.CutPrefix(name, "'")
		if found && isFormula([]byte(guarded)) {
			names[i] = guarded
		}
	}
	return json.Marshal(names)
}
