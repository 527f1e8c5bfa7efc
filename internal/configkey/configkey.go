// Package configkey declares the configuration keys of the pipeline file, and decodes their YAML values. A single
// declaration yields the decoder, the JSON Schema, the tables in the manual, and the effect of editing the key between
// runs:
//
//	configkey.Set{"stream": configkey.Text.Bind(&s.Stream, configkey.ChangesLocation, "The name of the stream.")}
//
// The package handles YAML syntax, ${NAME} variables and error positions. It opens no file and starts no goroutine.
package configkey

import (
	"maps"
	"slices"
	"strings"
)

// A Type describes the values that a key accepts, such as text or a duration. It consists of their JSON Schema, and the
// function Read, which parses a value from the YAML node n. Read mentions key, the name of the key, in its errors.
type Type[T any] struct {
	Schema Schema
	Read   func(d *Decoder, n Node, key string) (T, error)
}

// NewType returns the Type that has the schema s and is parsed by read.
func NewType[T any](s Schema, read func(d *Decoder, n Node, key string) (T, error)) Type[T] {
	return Type[T]{s, read}
}

// WithCheck returns a Type that also rejects the values for which check returns an error.
func (t Type[T]) WithCheck(check func(d *Decoder, n Node, value T) error) Type[T] {
	return NewType(t.Schema, func(d *Decoder, n Node, key string) (T, error) {
		value, err := t.Read(d, n, key)
		if err == nil {
			err = check(d, n, value)
		}
		return value, err
	})
}

// Bind declares a key whose value is parsed into dest. effect is what a change of the value means for a pipeline that
// has already run. doc describes the key to users, in complete sentences.
func (t Type[T]) Bind(dest *T, effect EditEffect, doc string) Key {
	return Key{Schema: t.Schema, Edit: effect, Doc: doc, Read: func(d *Decoder, n Node, key string) (err error) {
		*dest, err = t.Read(d, n, key)
		return err
	}}
}

// A Key is the declaration of one key of a YAML mapping.
type Key struct {
	Schema Schema
	Edit   EditEffect // the effect of changing the key between runs
	Doc    string
	Read   func(d *Decoder, n Node, key string) error

	// IsUnlogged and IsShippedAsText apply only to the keys of a role. Unlogged and ShippedAsText set them.
	IsUnlogged, IsShippedAsText bool
}

// Unlogged returns a copy of k that the settings of a role in the Raft log omit. That is for a key whose value may be secret
// or differ between machines, or has a field of its own there.
func (k Key) Unlogged() Key {
	k.IsUnlogged = true
	return k
}

// ShippedAsText returns a copy of k that is sent to other nodes as written. They then resolve its variables and paths
// themselves, and a node whose release does not know the key rejects the role.
func (k Key) ShippedAsText() Key {
	k.IsShippedAsText = true
	return k
}

// OnPresent returns a copy of k that calls callback after it has parsed a value. The caller thereby learns that the
// pipeline file contains the key.
func (k Key) OnPresent(callback func()) Key {
	read := k.Read
	k.Read = func(d *Decoder, n Node, key string) error {
		defer callback()
		return read(d, n, key)
	}
	return k
}

// A Set declares the keys that a mapping may contain, indexed by name.
type Set map[string]Key

// With adds the keys of other to s, and returns s.
func (s Set) With(other Set) Set {
	maps.Copy(s, other)
	return s
}

// An Object declares a mapping that is parsed into a struct of type T.
type Object[T any] struct {
	Keys    func(*T) Set // declares the keys, and binds them to the fields of its argument
	Default T            // values of the keys that are omitted
	Needs   []string     // required keys
	Example string       // shown in the error for a missing required key
	// Short names the key, if any, for which a shorthand exists. If it is "url", a plain value X stands for {url: X}.
	Short string
	Check func(d *Decoder, n Node, v *T) error // rejects invalid combinations of keys; may be nil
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
	present := KeyNodes(n)
	if slices.ContainsFunc(o.Needs, func(required string) bool { return present[required] == nil }) {
		return &v, d.Errorf(n, "%s needs %s, as in %s", key, strings.Replace(JoinOr(o.Needs), " or ", " and ", 1), o.Example)
	}
	return &v, nil
}
