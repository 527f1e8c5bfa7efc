package kinds

import (
	"fmt"
	"reflect"
	"slices"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/stream"
)

// others holds the settings of a kind that has no field in Tap or Sink, under its name. The row of the kind knows their type.
type others map[string]any

// A row is a connector.Kind without the type of its settings. These are in a Holder, which is a Tap or a Sink.
type row[Holder, Options, Traits, Env, Instance any] struct {
	Name    string
	Options []string

	ignores []string
	key     func(*Holder) keys.Key
	bare    func(*Holder) // nil: the name cannot stand alone
	isSet   func(*Holder) bool
	check   func(*keys.Decoder, keys.Node, *Holder, *Options) error
	traits  func(*Holder, Options) Traits
	typical func() Traits // of the kind with no key set
	open    func(*Holder, Env) (Instance, error)
}

// newRow makes the row of a kind whose settings are in a field of the holder, or among its others if field is nil.
func newRow[H, S, O, T, Env, Instance any](k connector.Kind[S, O, T, Env, Instance], field func(*H) *S, other func(*H) *others) row[H, O, T, Env, Instance] {
	get := func(h *H) S { return *field(h) }
	set := func(h *H, s S) { *field(h) = s }
	if field == nil {
		get = func(h *H) S {
			s, _ := (*other(h))[k.Name].(S)
			return s
		}
		set = func(h *H, s S) { *other(h) = others{k.Name: s} }
	}
	r := row[H, O, T, Env, Instance]{
		Name:    k.Name,
		Options: k.Options,
		ignores: k.Ignores,
		key: func(h *H) keys.Key {
			var s S
			return k.Type.Bind(&s, keys.ChangesLocation, k.Doc).OnPresent(func() { set(h, s) })
		},
		isSet: func(h *H) bool {
			v := reflect.ValueOf(get(h))
			return (*other(h))[k.Name] != nil || !v.IsZero() && (v.Kind() != reflect.Slice || v.Len() > 0)
		},
		traits:  func(h *H, o O) T { return k.Traits(get(h), o) },
		typical: func() T { return k.Traits(empty[S](), *new(O)) },
		open:    func(h *H, env Env) (Instance, error) { return k.Open(get(h), env) },
	}
	if k.Bare != nil {
		r.bare = func(h *H) { set(h, k.Bare()) }
	}
	if k.Check != nil {
		r.check = func(d *keys.Decoder, n keys.Node, h *H, o *O) error { return k.Check(d, n, get(h), o) }
	}
	return r
}

// empty returns the zero value, or for a pointer type a pointer to one.
func empty[S any]() (s S) {
	if t := reflect.TypeFor[S](); t.Kind() == reflect.Pointer {
		return reflect.New(t.Elem()).Interface().(S)
	}
	return s
}

// A table is the rows of all taps, or of all sinks.
type table[H, O, T, Env, Instance any] []row[H, O, T, Env, Instance]

// find returns the row of the kind that h has, or nil.
func (t table[H, O, T, Env, Instance]) find(h *H) *row[H, O, T, Env, Instance] {
	for i := range t {
		if h != nil && t[i].isSet(h) {
			return &t[i]
		}
	}
	return nil
}

// names returns the names of the rows of which something is true.
func (t table[H, O, T, Env, Instance]) names(is func(i int) bool) (names []string) {
	for i, r := range t {
		if is(i) {
			names = append(names, r.Name)
		}
	}
	return names
}

// keys returns the key of each kind.
func (t table[H, O, T, Env, Instance]) keys(h *H) keys.Set {
	set := make(keys.Set)
	for _, r := range t {
		set[r.Name] = r.key(h)
	}
	return set
}

func (t table[H, O, T, Env, Instance]) schema(options keys.Set) keys.Schema {
	bare := t.names(func(i int) bool { return t[i].bare != nil })
	return keys.AnyOf(keys.OneOf(bare...).Schema, t.keys(new(H)).With(options).Schema())
}

// read reads the name of a kind, or a mapping with exactly one kind and its options. The keys in later are planned, and refused.
func (t table[H, O, T, Env, Instance]) read(d *keys.Decoder, n keys.Node, what string, h *H, o *O, options keys.Set, later ...string) error {
	if name, ok := keys.Scalar(n); ok {
		for _, r := range t {
			if r.Name == name && r.bare != nil {
				r.bare(h)
				return nil
			}
		}
		return d.Errorf(n, "%s must say which, as in {file: PATH}, not %q", what, name)
	}
	if err := d.DecodeMapping(n, what, t.keys(h).With(options), later...); err != nil {
		return err
	}
	seen := keys.KeyNodes(n)
	if len(t.names(func(i int) bool { return seen[t[i].Name] != nil })) != 1 {
		return d.Errorf(n, "%s must have exactly one of %s", what, keys.JoinOr(t.names(func(int) bool { return true })))
	}
	r := t.find(h)
	for key := range keys.Pairs(n) {
		takers := t.names(func(i int) bool { return slices.Contains(t[i].Options, key.Value) })
		if takers != nil && !slices.Contains(takers, r.Name) && !slices.Contains(r.ignores, key.Value) {
			return d.Errorf(key, "%s has %s, which goes with %s", what, key.Value, keys.JoinOr(takers))
		}
	}
	if r.check == nil {
		return nil
	}
	return r.check(d, n, h, o)
}

// open opens the tap or sink that h has.
func (t table[H, O, T, Env, Instance]) open(h *H, what string, env Env) (none Instance, _ error) {
	r := t.find(h)
	if r == nil {
		return none, &stream.ConfigError{Err: fmt.Errorf("its %s is of no kind that this weir knows", what)}
	}
	return r.open(h, env)
}
