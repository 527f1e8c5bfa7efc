// Package configkey declares the keys of the pipeline file. One declaration gives the decoder, the JSON Schema, the tables in the manual,
// and what an edit of the key means:
//
//	configkey.Set{"stream": configkey.Text.Bind(&s.Stream, configkey.ChangesLocation, "The name of the stream.")}
//
// The package knows YAML, variables and places in the file. It opens no file and starts no goroutine.
package configkey

import (
	"maps"
	"slices"
	"strings"
)

// A Type is a kind of value: what it looks like, and how it is read. The errors of Read name the key.
type Type[T any] struct {
	Schema Schema
	Read   func(d *Decoder, n Node, key string) (T, error)
}

// NewType returns the Type that a function reads.
func NewType[T any](s Schema, read func(d *Decoder, n Node, key string) (T, error)) Type[T] {
	return Type[T]{s, read}
}

// WithCheck returns a Type that refuses the values for which check returns an error.
func (t Type[T]) WithCheck(check func(d *Decoder, n Node, value T) error) Type[T] {
	return NewType(t.Schema, func(d *Decoder, n Node, key string) (T, error) {
		value, err := t.Read(d, n, key)
		if err == nil {
			err = check(d, n, value)
		}
		return value, err
	})
}

// Bind declares a key whose value is stored in to. edit says what a change of the value means. doc describes the key to users, in whole
// sentences.
func (t Type[T]) Bind(to *T, edit EditEffect, doc string) Key {
	return Key{t.Schema, edit, doc, func(d *Decoder, n Node, key string) (err error) {
		*to, err = t.Read(d, n, key)
		return err
	}}
}

// A Key is one key of a mapping.
type Key struct {
	Schema Schema
	Edit   EditEffect
	Doc    string
	Read   func(d *Decoder, n Node, key string) error
}

// OnPresent returns a Key that also calls found if the mapping has it.
func (k Key) OnPresent(found func()) Key {
	return Key{k.Schema, k.Edit, k.Doc, func(d *Decoder, n Node, key string) error {
		defer found()
		return k.Read(d, n, key)
	}}
}

// A Set has the keys that a mapping may have, by name.
type Set map[string]Key

// With adds the keys of other to s, and returns s.
func (s Set) With(other Set) Set {
	maps.Copy(s, other)
	return s
}

// An Object declares a mapping that is read into a struct.
type Object[T any] struct {
	Keys    func(*T) Set
	Default T                                    // has the values of the keys that are left out
	Needs   []string                             // the keys that cannot be left out
	Example string                               // is shown if one of these is missing
	Short   string                               // the key whose value may stand in place of the mapping; "" = none
	Check   func(d *Decoder, n Node, v *T) error // refuses keys that do not go together; nil: all do
}

// Type returns the Type of the mapping.
func (o Object[T]) Type() Type[*T] {
	schema := o.Keys(new(T)).Schema(o.Needs...)
	if o.Short != "" {
		schema = AnyOf(TextSchema, schema)
	}
	return NewType(schema, o.read)
}

func (o Object[T]) read(d *Decoder, n Node, key string) (*T, error) {
	v := o.Default
	set := o.Keys(&v)
	if _, ok := Scalar(n); ok && o.Short != "" {
		return &v, set[o.Short].Read(d, n, o.Short)
	}
	if !IsMapping(n) && o.Example != "" {
		return &v, o.notMappingError(d, n, key, set)
	}
	if err := d.DecodeMapping(n, key, set); err != nil {
		return &v, err
	}
	if o.Check != nil {
		if err := o.Check(d, n, &v); err != nil {
			return &v, err
		}
	}
	seen := KeyNodes(n)
	if slices.ContainsFunc(o.Needs, func(needed string) bool { return seen[needed] == nil }) {
		return &v, d.Errorf(n, "%s needs %s, as in %s", key, strings.Replace(JoinOr(o.Needs), " or ", " and ", 1), o.Example)
	}
	return &v, nil
}
