package kinds

import (
	"fmt"
	"reflect"
	"slices"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/stream"
)

// settingsByKind holds the settings of a kind of tap or sink, under the kind's name.
//
// A kind is one type of tap or sink, such as file or kafka. In a pipeline file, its name is a key whose value holds the
// kind's settings. Options are the other keys that may appear next to it, such as "csv" in {file: PATH, csv: true}.
//
// The parsed configuration of a tap or sink is a struct, Tap or Sink. Some kinds have a field of their own in that struct
// for their settings. The others use a settingsByKind, and only the kind's registryRow knows the type of the value.
type settingsByKind map[string]any

// A registryRow is a connector.Kind with the type of its settings erased, so that all kinds fit in one slice. Its
// functions find the settings in a Config, which is a Tap or a Sink. open turns that into an Instance, the running tap or
// sink, with what the node provides in Env.
type registryRow[Config, Options, Traits, Env, Instance any] struct {
	Name    string
	Options []string

	nodeDirs       []connector.NodeDir         // nil until keeps has declared them
	update         connector.UpdateBehavior    // "" until updates has declared it
	ignoredOptions []string                    // options that have no effect, but that an earlier release accepted
	key            func(*Config) configkey.Key // declares the pipeline file key that selects the kind
	setDefaults    func(*Config)               // applies if the kind is named without settings; nil if it requires them
	isSet          func(*Config) bool          // reports whether the configuration selects this kind
	check          func(*configkey.Decoder, configkey.Node, *Config, *Options) error
	traits         func(*Config, Options) Traits
	defaultTraits  func() Traits // the traits of the kind when no key is set
	open           func(*Config, Env) (Instance, error)
}

// newRow wraps a kind in a registryRow. C, S, O and T are the types of the configuration, settings, options and traits.
// field returns the field of a configuration that stores the settings. If field is nil, they are stored in the map that
// settingsMap returns.
func newRow[C, S, O, T, Env, Instance any](k connector.Kind[S, O, T, Env, Instance],
	field func(*C) *S, settingsMap func(*C) *settingsByKind) registryRow[C, O, T, Env, Instance] {
	get := func(c *C) S { return *field(c) }
	set := func(c *C, s S) { *field(c) = s }
	if field == nil {
		get = func(c *C) S {
			s, _ := (*settingsMap(c))[k.Name].(S)
			return s
		}
		set = func(c *C, s S) { *settingsMap(c) = settingsByKind{k.Name: s} }
	}
	r := registryRow[C, O, T, Env, Instance]{
		Name:           k.Name,
		Options:        k.Options,
		ignoredOptions: k.Ignores,
		key: func(c *C) configkey.Key {
			var s S
			// Parse the key's value into s, and store it if the key is present. ChangesLocation declares that the key identifies
			// an input or an output, so that weir takes an edited value for a different one.
			return k.Type.Bind(&s, configkey.ChangesLocation, k.Doc).OnPresent(func() { set(c, s) })
		},
		isSet: func(c *C) bool {
			// The kind is selected if the map has its settings, or if its field is neither zero nor an empty slice.
			v := reflect.ValueOf(get(c))
			return (*settingsMap(c))[k.Name] != nil || !v.IsZero() && (v.Kind() != reflect.Slice || v.Len() > 0)
		},
		traits:        func(c *C, o O) T { return k.Traits(get(c), o) },
		defaultTraits: func() T { return k.Traits(emptySettings[S](), *new(O)) },
		open:          func(c *C, env Env) (Instance, error) { return k.Open(get(c), env) },
	}
	// k.Bare returns the default settings, for a pipeline file that gives only the name of the kind.
	if k.Bare != nil {
		r.setDefaults = func(c *C) { set(c, k.Bare()) }
	}
	if k.Check != nil {
		r.check = func(d *configkey.Decoder, n configkey.Node, c *C, o *O) error { return k.Check(d, n, get(c), o) }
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
type registry[C, O, T, Env, Instance any] []registryRow[C, O, T, Env, Instance]

// find returns the row of the kind that c selects, or nil.
func (reg registry[C, O, T, Env, Instance]) find(c *C) *registryRow[C, O, T, Env, Instance] {
	for i := range reg {
		if c != nil && reg[i].isSet(c) {
			return &reg[i]
		}
	}
	return nil
}

// names returns the names of the rows whose index satisfies match.
func (reg registry[C, O, T, Env, Instance]) names(match func(i int) bool) (names []string) {
	for i, r := range reg {
		if match(i) {
			names = append(names, r.Name)
		}
	}
	return names
}

// keys returns the pipeline file key of every kind. Decoding one of them stores the kind's settings in c.
func (reg registry[C, O, T, Env, Instance]) keys(c *C) configkey.Set {
	set := make(configkey.Set)
	for _, r := range reg {
		set[r.Name] = r.key(c)
	}
	return set
}

// schema returns the JSON schema of a tap or sink: the name of a kind alone, or a mapping of a kind and options.
func (reg registry[C, O, T, Env, Instance]) schema(options configkey.Set) configkey.Schema {
	kindsWithDefaults := reg.names(func(i int) bool { return reg[i].setDefaults != nil })
	return configkey.AnyOf(configkey.OneOf(kindsWithDefaults...).Schema, reg.keys(new(C)).With(options).Schema())
}

// parse parses a tap or sink into c and o. The value is either the name of a kind alone, or a mapping with exactly one
// kind and its options. noun is "tap" or "sink", for messages. reservedKeys are for future features, and are rejected.
func (reg registry[C, O, T, Env, Instance]) parse(d *configkey.Decoder, n configkey.Node, noun string, c *C, o *O,
	options configkey.Set, reservedKeys ...string) error {
	if name, ok := configkey.Scalar(n); ok {
		for _, r := range reg {
			if r.Name == name && r.setDefaults != nil {
				r.setDefaults(c)
				return nil
			}
		}
		return d.Errorf(n, "%s must name its type, as in {file: PATH}, not %q", noun, name)
	}
	if err := d.DecodeMapping(n, noun, reg.keys(c).With(options), reservedKeys...); err != nil {
		return err
	}
	givenKeys := configkey.KeyNodes(n)
	if len(reg.names(func(i int) bool { return givenKeys[reg[i].Name] != nil })) != 1 {
		return d.Errorf(n, "%s must have exactly one of %s", noun, configkey.JoinOr(reg.names(func(int) bool { return true })))
	}
	r := reg.find(c)
	for key := range configkey.Pairs(n) {
		acceptingKinds := reg.names(func(i int) bool { return slices.Contains(reg[i].Options, key.Value) })
		if acceptingKinds != nil && !slices.Contains(acceptingKinds, r.Name) && !slices.Contains(r.ignoredOptions, key.Value) {
			return d.Errorf(key, "%s has %s, which is valid only with %s", noun, key.Value, configkey.JoinOr(acceptingKinds))
		}
	}
	if r.check == nil {
		return nil
	}
	return r.check(d, n, c, o)
}

// open opens the tap or sink that c describes.
func (reg registry[C, O, T, Env, Instance]) open(c *C, noun string, env Env) (none Instance, _ error) {
	r := reg.find(c)
	if r == nil {
		return none, &stream.ConfigError{Err: fmt.Errorf("its %s has a type that this version of weir does not support", noun)}
	}
	return r.open(c, env)
}
