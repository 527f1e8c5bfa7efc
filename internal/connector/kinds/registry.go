package kinds

import (
	"fmt"
	"reflect"
	"slices"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/stream"
)

// A kind is one type of tap or sink, such as file or kafka. In a pipeline file, its name is a key whose value holds the
// kind's settings. Options are the other keys that may appear next to it, such as csv in {file: PATH, csv: true}.
//
// settingsByKind holds the settings of a kind that has no field of its own in Tap or Sink, under the kind's name. Only
// the kind's registryRow knows their type.
type settingsByKind map[string]any

// A registryRow is a connector.Kind with the type of its settings erased, so that all kinds fit in one slice. Its
// functions find the settings in a Holder, which is the parsed configuration: a Tap or a Sink. open turns that into an
// Instance, the running tap or sink, with what the node provides in Env.
type registryRow[Holder, Options, Traits, Env, Instance any] struct {
	Name    string
	Options []string

	ignoredOptions []string                    // options that have no effect, but that an earlier release accepted
	key            func(*Holder) configkey.Key // declares the pipeline file key that selects the kind
	setDefaults    func(*Holder)               // for a name without a value; nil if a value is required
	isSet          func(*Holder) bool
	check          func(*configkey.Decoder, configkey.Node, *Holder, *Options) error
	traits         func(*Holder, Options) Traits
	defaultTraits  func() Traits // the traits of the kind when no key is set
	open           func(*Holder, Env) (Instance, error)
}

// newRow wraps a kind in a registryRow. H, S, O and T are the types of the holder, settings, options and traits. The
// settings are stored in the holder's field that field returns or, if field is nil, in the map from settingsMap.
func newRow[H, S, O, T, Env, Instance any](k connector.Kind[S, O, T, Env, Instance],
	field func(*H) *S, settingsMap func(*H) *settingsByKind) registryRow[H, O, T, Env, Instance] {
	get := func(h *H) S { return *field(h) }
	set := func(h *H, s S) { *field(h) = s }
	if field == nil {
		get = func(h *H) S {
			s, _ := (*settingsMap(h))[k.Name].(S)
			return s
		}
		set = func(h *H, s S) { *settingsMap(h) = settingsByKind{k.Name: s} }
	}
	r := registryRow[H, O, T, Env, Instance]{
		Name:           k.Name,
		Options:        k.Options,
		ignoredOptions: k.Ignores,
		key: func(h *H) configkey.Key {
			var s S
			// Parse the key's value into s, and store it if the key is present. Editing it changes where the data is.
			return k.Type.Bind(&s, configkey.ChangesLocation, k.Doc).OnPresent(func() { set(h, s) })
		},
		isSet: func(h *H) bool {
			v := reflect.ValueOf(get(h))
			return (*settingsMap(h))[k.Name] != nil || !v.IsZero() && (v.Kind() != reflect.Slice || v.Len() > 0)
		},
		traits:        func(h *H, o O) T { return k.Traits(get(h), o) },
		defaultTraits: func() T { return k.Traits(emptySettings[S](), *new(O)) },
		open:          func(h *H, env Env) (Instance, error) { return k.Open(get(h), env) },
	}
	if k.Bare != nil { // Bare supplies the settings for a name that appears without a value.
		r.setDefaults = func(h *H) { set(h, k.Bare()) }
	}
	if k.Check != nil {
		r.check = func(d *configkey.Decoder, n configkey.Node, h *H, o *O) error { return k.Check(d, n, get(h), o) }
	}
	return r
}

// emptySettings returns the zero value of S or, if S is a pointer type, a pointer to a zero value.
func emptySettings[S any]() (s S) {
	if t := reflect.TypeFor[S](); t.Kind() == reflect.Pointer {
		return reflect.New(t.Elem()).Interface().(S)
	}
	return s
}

// A registry lists all kinds of taps, or all kinds of sinks.
type registry[H, O, T, Env, Instance any] []registryRow[H, O, T, Env, Instance]

// find returns the row of the kind that is set in h, or nil.
func (t registry[H, O, T, Env, Instance]) find(h *H) *registryRow[H, O, T, Env, Instance] {
	for i := range t {
		if h != nil && t[i].isSet(h) {
			return &t[i]
		}
	}
	return nil
}

// names returns the names of the rows whose index satisfies match.
func (t registry[H, O, T, Env, Instance]) names(match func(i int) bool) (names []string) {
	for i, r := range t {
		if match(i) {
			names = append(names, r.Name)
		}
	}
	return names
}

// keys returns the pipeline file key of every kind, bound to h.
func (t registry[H, O, T, Env, Instance]) keys(h *H) configkey.Set {
	set := make(configkey.Set)
	for _, r := range t {
		set[r.Name] = r.key(h)
	}
	return set
}

// schema returns the JSON schema of a tap or sink: a bare name, or a mapping of a kind and options.
func (t registry[H, O, T, Env, Instance]) schema(options configkey.Set) configkey.Schema {
	bare := t.names(func(i int) bool { return t[i].setDefaults != nil })
	return configkey.AnyOf(configkey.OneOf(bare...).Schema, t.keys(new(H)).With(options).Schema())
}

// read parses a tap or sink into h and o. The value is either the name of a kind alone, or a mapping with exactly one
// kind and its options. noun is "tap" or "sink", for messages. reservedKeys are for future features, and are rejected.
func (t registry[H, O, T, Env, Instance]) read(d *configkey.Decoder, n configkey.Node, noun string, h *H, o *O,
	options configkey.Set, reservedKeys ...string) error {
	if name, ok := configkey.Scalar(n); ok {
		for _, r := range t {
			if r.Name == name && r.setDefaults != nil {
				r.setDefaults(h)
				return nil
			}
		}
		return d.Errorf(n, "%s must say which, as in {file: PATH}, not %q", noun, name)
	}
	if err := d.DecodeMapping(n, noun, t.keys(h).With(options), reservedKeys...); err != nil {
		return err
	}
	seen := configkey.KeyNodes(n)
	if len(t.names(func(i int) bool { return seen[t[i].Name] != nil })) != 1 {
		return d.Errorf(n, "%s must have exactly one of %s", noun, configkey.JoinOr(t.names(func(int) bool { return true })))
	}
	r := t.find(h)
	for key := range configkey.Pairs(n) {
		acceptingKinds := t.names(func(i int) bool { return slices.Contains(t[i].Options, key.Value) })
		if acceptingKinds != nil && !slices.Contains(acceptingKinds, r.Name) && !slices.Contains(r.ignoredOptions, key.Value) {
			return d.Errorf(key, "%s has %s, which goes with %s", noun, key.Value, configkey.JoinOr(acceptingKinds))
		}
	}
	if r.check == nil {
		return nil
	}
	return r.check(d, n, h, o)
}

// open opens the tap or sink that h describes.
func (t registry[H, O, T, Env, Instance]) open(h *H, noun string, env Env) (none Instance, _ error) {
	r := t.find(h)
	if r == nil {
		return none, &stream.ConfigError{Err: fmt.Errorf("its %s is of no kind that this weir knows", noun)}
	}
	return r.open(h, env)
}
