package worker

import (
	"bytes"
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
}

// Merge returns a handler of records with Parts. Parts that do not fit are a Poison that names the role they came from.
func Merge(cfg MergeConfig) stream.Handler {
	return stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		if cfg.ofJSON() && allBlank(r.Parts) {
			return nil
		}
		noter, _ := e.(stream.Noter)
		out, note, err := cfg.merge(r.Parts, noter)
		switch {
		case err != nil:
			return stream.Poison(err)
		case note != nil:
			return noter.EmitNoted(ctx, out, note)
		}
		return e.Emit(ctx, out)
	})
}

func (cfg MergeConfig) ofJSON() bool { return cfg.Object || cfg.Array }

// allBlank reports whether parts are what branches have passed on of a blank line.
func allBlank(parts []stream.Record) bool {
	return !slices.ContainsFunc(parts, func(p stream.Record) bool { return !jsonl.Blank(p.Body) })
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
		out.Body, err = cfg.byLine(parts, bodies)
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
	return jsonl.InLine(slices.Concat([]byte("["), bytes.Join(all, []byte(",")), []byte("]"))), nil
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

// byLine merges the first lines of all parts, then the second ones, and so on.
func (cfg MergeConfig) byLine(parts []stream.Record, merge func([]stream.Record) ([]byte, error)) ([]byte, error) {
	var out []byte
	lines := make([][][]byte, len(parts))
	for i, p := range parts {
		lines[i] = bytes.Split(p.Body, newline)
	}
	if cfg.ofJSON() && slices.ContainsFunc(lines, func(l [][]byte) bool { return len(l) != len(lines[0]) }) {
		for i := range lines { // some branches skip blank lines, and others pass them on
			lines[i] = slices.DeleteFunc(lines[i], jsonl.Blank)
		}
	}
	for i, p := range parts {
		if len(lines[i]) != len(lines[0]) {
			return nil, fmt.Errorf("role %s gave %d lines of a block and role %s %d: they must answer each line by one, or set records: line at the tap",
				parts[0].From, len(lines[0]), p.From, len(lines[i]))
		}
	}
	row := make([]stream.Record, len(parts))
	for n := range lines[0] {
		for i, p := range parts {
			row[i] = stream.Record{From: p.From, Out: stream.Out{Body: lines[i][n]}}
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
