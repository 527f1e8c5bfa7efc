package worker

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"strings"

	"github.com/tidwall/gjson"

	"weir/stream"
)

// MergeConfig says how the parts of a record become one again. The zero value puts their texts together.
type MergeConfig struct {
	Object   bool   // the parts are JSON objects, whose members become those of one
	Conflict bool   // of Object: two values of one member are an error; false: the later part has the last word
	Array    bool   // the parts are JSON values, which become those of an array
	Sep      string // between texts
	Lines    bool   // the parts are blocks of lines: the first line of each goes into the first line of the result, and so on
}

// Merge returns a handler of records with Parts. Parts that do not fit are a Poison that names the role they came from.
func Merge(cfg MergeConfig) stream.Handler {
	return stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		out, err := cfg.merge(r.Parts)
		if err != nil {
			return stream.Poison(err)
		}
		return e.Emit(ctx, out)
	})
}

// merge returns what the parts become. It has all their headers, and the first key.
func (cfg MergeConfig) merge(parts []stream.Record) (out stream.Out, err error) {
	bodies := cfg.texts
	switch {
	case cfg.Object:
		bodies = cfg.objects
	case cfg.Array:
		bodies = values
	}
	if cfg.Lines {
		out.Body, err = byLine(parts, bodies)
	} else {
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
	return out, err
}

func (cfg MergeConfig) texts(parts []stream.Record) ([]byte, error) {
	bodies := make([][]byte, len(parts))
	for i, p := range parts {
		bodies[i] = p.Body
	}
	return bytes.Join(bodies, []byte(cfg.Sep)), nil
}

func values(parts []stream.Record) ([]byte, error) {
	out := []byte{'['}
	for i, p := range parts {
		if !json.Valid(p.Body) {
			return nil, noValue(&p)
		}
		if i > 0 {
			out = append(out, ',')
		}
		out = append(out, bytes.TrimSpace(p.Body)...)
	}
	return inLine(append(out, ']')), nil
}

func noValue(r *stream.Record) error {
	return fmt.Errorf("role %s gave no JSON value: %.80q", r.From, r.Body)
}

// objectOf returns the JSON object that a record is.
func objectOf(r *stream.Record) (gjson.Result, error) {
	object := gjson.ParseBytes(r.Body)
	if !json.Valid(r.Body) || !object.IsObject() {
		return object, fmt.Errorf("role %s gave no JSON object: %.80q", r.From, r.Body)
	}
	return object, nil
}

// objects keeps the members in the order in which they came first, with names and values as they are written.
func (cfg MergeConfig) objects(parts []stream.Record) ([]byte, error) {
	type member struct {
		name, value string // JSON
		from        string
	}
	var members []member
	places := make(map[string]int) // by name
	for _, p := range parts {
		object, err := objectOf(&p)
		if err != nil {
			return nil, err
		}
		object.ForEach(func(name, value gjson.Result) bool {
			m := member{name.Raw, value.Raw, p.From}
			i, known := places[name.String()]
			switch {
			case !known:
				places[name.String()] = len(members)
				members = append(members, m)
			case cfg.Conflict && members[i].value != m.value && !reflect.DeepEqual(decode(members[i].value), decode(m.value)):
				err = fmt.Errorf("roles %s and %s gave two values of %s: %.80s and %.80s", members[i].from, p.From, m.name, members[i].value, m.value)
			default:
				members[i] = m
			}
			return err == nil
		})
		if err != nil {
			return nil, err
		}
	}
	out := []byte{'{'}
	for i, m := range members {
		if i > 0 {
			out = append(out, ',')
		}
		out = append(append(append(out, m.name...), ':'), m.value...)
	}
	return inLine(append(out, '}')), nil
}

// decode returns the value of valid JSON. Numbers stay as they are written, so none is rounded.
func decode(text string) (value any) {
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	_ = d.Decode(&value) // it is valid
	return value
}

// inLine returns valid JSON without newlines: a record is a line.
func inLine(text []byte) []byte {
	if !bytes.ContainsRune(text, '\n') {
		return text
	}
	var line bytes.Buffer
	_ = json.Compact(&line, text) // it is valid
	return line.Bytes()
}

// byLine merges the first lines of all parts, then the second ones, and so on.
func byLine(parts []stream.Record, merge func([]stream.Record) ([]byte, error)) ([]byte, error) {
	var out []byte
	lines := make([][][]byte, len(parts))
	for i, p := range parts {
		lines[i] = bytes.Split(p.Body, []byte{'\n'})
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
		body, err := merge(row)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", n+1, err)
		}
		if n > 0 {
			out = append(out, '\n')
		}
		out = append(out, body...)
	}
	return out, nil
}
