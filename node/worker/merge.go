package worker

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"weir/internal/base/jsonl"
	"weir/stream"
)

// MergeConfig says how the parts of a record become one again. The zero value puts their texts together.
type MergeConfig struct {
	Object   bool   // the parts are JSON objects, whose members become those of one
	Conflict bool   // of Object: two different changes of one member are an error; false: the later part has the last word
	Array    bool   // the parts are JSON values, which become those of an array
	Sep      string // between texts
	Lines    bool   // the parts are blocks of lines: the first line of each goes into the first line of the result, and so on

	RecordMax int // of Lines: a result of more bytes leaves as several records; 0 = stream.RecordBytesMax

	Tombstones bool // a tombstone of Kafka among the parts is the result
}

// forked is what the emitter of a stream.Batch knows of the parts of a block.
type forked interface {
	// ForkLines returns how many lines the fork sent, and how many of them were not blank. Both are 0 if that is not known.
	ForkLines() (lines, filled int)
	// Branch returns the number of the branch that a part has come by.
	Branch(part int) int
}

// Merge returns a handler of records with Parts. Parts that do not fit are a Poison that names the role they came from.
func Merge(cfg MergeConfig) stream.Handler {
	return stream.Each(bypassed(cfg.Tombstones, func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		if cfg.ofJSON() && allBlank(r.Parts) {
			return nil
		}
		noter, _ := e.(stream.Noter)
		out, note, err := cfg.merge(r.Parts, noter)
		switch {
		case err != nil:
			return stream.Poison(err)
		case cfg.Lines:
			return emitCut(ctx, out, cmp.Or(cfg.RecordMax, stream.RecordBytesMax), e)
		case note != nil:
			return noter.EmitNoted(ctx, out, note)
		}
		return e.Emit(ctx, out)
	}))
}

func (cfg MergeConfig) ofJSON() bool { return cfg.Object || cfg.Array }

// allBlank reports whether parts are what branches have passed on of a blank line.
func allBlank(parts []stream.Record) bool {
	return !slices.ContainsFunc(parts, func(p stream.Record) bool { return !jsonl.IsBlank(p.Body) })
}

// merge returns what the parts become, and its note. It has all their headers, and the first key. noter may be nil.
func (cfg MergeConfig) merge(parts []stream.Record, noter stream.Noter) (out stream.Out, note []byte, err error) {
	bodies := cfg.texts
	switch {
	case cfg.Object:
		bodies = func(lines []stream.Record) ([]byte, error) { // a block is no document, so it has no notes
			body, _, err := cfg.objects(lines, nil)
			return body, err
		}
	case cfg.Array:
		bodies = values
	}
	switch {
	case cfg.Lines:
		fork, _ := noter.(forked)
		out.Body, err = cfg.byLine(parts, fork, bodies)
	case cfg.Object:
		out.Body, note, err = cfg.objects(parts, noter)
	default:
		out.Body, err = bodies(parts)
	}
	for _, p := range parts {
		if out.Key == nil {
			out.Key = p.Key
		}
		if out.Header == nil {
			out.Header = maps.Clone(p.Header)
		} else {
			maps.Copy(out.Header, p.Header)
		}
	}
	return out, note, err
}

func (cfg MergeConfig) texts(parts []stream.Record) ([]byte, error) {
	bodies := make([][]byte, len(parts))
	for i, p := range parts {
		bodies[i] = p.Body
	}
	return bytes.Join(bodies, []byte(cfg.Sep)), nil
}

func values(parts []stream.Record) ([]byte, error) {
	var all [][]byte
	for i := range parts {
		texts, _ := jsonl.Values(parts[i].Body)
		if len(texts) == 0 {
			return nil, noJSON(&parts[i], "value")
		}
		all = append(all, texts...)
	}
	return jsonl.ToSingleLine(slices.Concat([]byte("["), bytes.Join(all, []byte(",")), []byte("]"))), nil
}

// objects merges what the branches have changed. noter has the notes of the parts, or is nil. The note is for a merge further on.
func (cfg MergeConfig) objects(parts []stream.Record, noter stream.Noter) (body, note []byte, err error) {
	f, err := forkOf(parts, noter)
	if err != nil {
		return nil, nil, err
	}
	room, awaited := noteRoom(noter)
	if !awaited || !f.noted {
		merged, err := f.merge(nil, cfg.Conflict)
		return merged.text(), nil, err
	}
	merged, c, err := f.mergeWithin(cfg.Conflict)
	body = merged.text()
	c.to = bodySum(body)
	return body, c.note(room), err
}

// noteRoom is that of a Noter, which may be nil.
func noteRoom(noter stream.Noter) (bytes int, awaited bool) {
	if noter == nil {
		return 0, false
	}
	return noter.NoteRoom()
}

// column is the lines that one branch has made of a block.
type column struct {
	role  string
	lines [][]byte
}

// columnsOf splits parts into lines. A branch that has made more of a block than a record holds gives several parts, which are one column.
func columnsOf(parts []stream.Record, fork forked, sent int) (columns []column) {
	for i, p := range parts {
		continues := i > 0 && len(columns[len(columns)-1].lines) < sent && p.From == parts[i-1].From && fork.Branch(i) == fork.Branch(i-1)
		if !continues {
			columns = append(columns, column{role: p.From})
		}
		last := &columns[len(columns)-1]
		last.lines = append(last.lines, bytes.Split(p.Body, newline)...)
	}
	return columns
}

// aligned returns columns in which the same index is the same line of the fork's block. fork may be nil.
func (cfg MergeConfig) aligned(parts []stream.Record, fork forked) ([]column, error) {
	const remedy = "must answer each line by one, or set records: line at the tap"
	var sent, filled int
	if fork != nil {
		sent, filled = fork.ForkLines()
	}
	columns := columnsOf(parts, fork, sent)
	other := func(lines int) int {
		return slices.IndexFunc(columns, func(c column) bool { return len(c.lines) != lines })
	}
	if len(columns) == 1 || other(cmp.Or(sent, len(columns[0].lines))) < 0 {
		return columns, nil
	}
	if cfg.ofJSON() && (sent == 0 || filled < sent) { // Some branches skip blank lines, and others pass them on.
		for i := range columns {
			columns[i].lines = slices.DeleteFunc(columns[i].lines, jsonl.IsBlank)
		}
	}
	i := other(cmp.Or(filled, len(columns[0].lines)))
	switch {
	case i < 0:
		return columns, nil
	case filled > 0:
		return nil, fmt.Errorf("role %s gave %d lines for a block of %d: it %s", columns[i].role, len(columns[i].lines), filled, remedy)
	}
	return nil, fmt.Errorf("role %s gave %d lines of a block and role %s %d: they %s",
		columns[0].role, len(columns[0].lines), columns[i].role, len(columns[i].lines), remedy)
}

// byLine merges the first lines of all branches, then the second ones, and so on.
func (cfg MergeConfig) byLine(parts []stream.Record, fork forked, merge func([]stream.Record) ([]byte, error)) ([]byte, error) {
	columns, err := cfg.aligned(parts, fork)
	if err != nil {
		return nil, err
	}
	var out []byte
	row := make([]stream.Record, len(columns))
	for n := range columns[0].lines {
		for i, c := range columns {
			row[i] = stream.Record{From: c.role, Out: stream.Out{Body: c.lines[n]}}
		}
		if cfg.ofJSON() && allBlank(row) {
			continue
		}
		body, err := merge(row)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", n+1, err)
		}
		out = append(append(out, body...), '\n')
	}
	return bytes.TrimSuffix(out, newline), nil
}
