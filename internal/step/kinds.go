package step

import (
	"weir/internal/base/stablejson"
	"weir/internal/configkey"
	"weir/internal/expr/jq"
	"weir/internal/expr/parse"
	"weir/internal/state/operator"
	"weir/internal/step/aggregate"
	"weir/internal/step/dedupe"
	"weir/internal/step/kind"
	"weir/internal/step/lookup"
	"weir/topology"
)

// Kinds is the registry of built-in steps, in the order in which messages list them. Everything that depends on the
// kind of a step, from reading its YAML keys to compiling it, goes through this table.
//
// To add a stateful step, add a call of newStatefulKind with nil as the second argument. The step then needs no field in
// Settings. dedupe has such a field only for compatibility with an earlier release, and passes a function that locates it.
var Kinds = []Kind{
	parseKind,
	jqKind,
	routeKind,
	lookupKind,
	aggregateKind,
	newStatefulKind(dedupe.Kind, func(s *Settings) **dedupe.Settings { return &s.Dedupe }),
	goKind,
}

// Settings selects the kind of a step and holds its configuration. Exactly one field is set, not counting Raw. The
// JSON encoding of Settings is part of the hash that identifies what a role runs.
type Settings struct {
	JQ        string           `json:",omitempty"` // a jq filter whose outputs are emitted
	Raw       bool             `json:",omitempty"` // with JQ: emit strings without quotes, like jq -r
	Routes    []Route          `json:",omitempty"` // the first route that matches a line selects its port
	Lookup    *lookup.Spec     `json:",omitempty"`
	Parse     *parse.Spec      `json:",omitempty"`
	Aggregate *aggregate.Spec  `json:",omitempty"`
	Dedupe    *dedupe.Settings `json:",omitempty"`
	Go        string           `json:",omitempty"` // the name of a function that the user's Go program has registered in node.Funcs
	Other     settingsByKind   `json:",omitempty"` // the settings of a kind that has no field above; set only from a pipeline file
}

// settingsByKind holds the settings of a kind that has no field in Settings, under the kind's name. Only the kind's
// entry in Kinds knows their type.
type settingsByKind map[string]any

// Aliases for the types of package kind.
type (
	Traits       = kind.Traits
	Table        = kind.Table
	Window       = kind.Window
	RejectedKeys = kind.RejectedKeys
)

// A Kind is an entry of Kinds. Its exported fields do not depend on a step's settings, so they are also available for
// a role that is known only from the cluster's Raft log.
type Kind struct {
	Name    string                        // the YAML key that selects this kind in a role
	Keys    func(*Settings) configkey.Set // declares the step's YAML keys: the one in Name, and any that accompany it
	Refuses []RejectedKeys                // the YAML keys that a role of this kind must not have, each with the reason

	UserCode bool // the step is compiled into the user's program, so it cannot be shipped to other nodes
	Stateful bool // the step always runs as an operator.Operator
	// Keeps says what the step keeps as its state, as a plural noun for messages, such as "windows". It is empty if the step
	// has no state, in which case its settings may change while it runs.
	Keeps string

	isSet  func(*Settings) bool
	traits func(*Settings) Traits
	// sourceUsage reports whether the step's jq filters ask for the origin of a line, with $meta or input_filename. The
	// function is nil for a kind that never does.
	sourceUsage func(*Settings) jq.SourceUsage
	// fieldsRead reports which fields of a line the step reads. It is nil if the step needs the entire line.
	fieldsRead func(*Settings) jq.FieldUsage
	// filters returns the jq filters that compute something from a line which the step otherwise passes on. It may be nil.
	filters func(*Settings) []string
	// stateSettings returns only the settings that stored state depends on; the rest may change without invalidating
	// the state. It is set whenever newOperator is.
	stateSettings func(Settings) Settings
	// compile prepares a stateless step. It returns a factory for lineProcessors, which each run the step on one goroutine.
	compile func(*Config) (newProcessor func() lineProcessor, err error)
	// newOperator compiles the step as an operator, and is nil for a kind that never runs as one. A kind may have both
	// compile and newOperator: an aggregate runs as an operator only if it has a window over unbounded input.
	newOperator func(*Config) (operator.Operator, error)
}

// newStatefulKind converts kind.Kind, the generic declaration that a stateful step's package exports, to an entry of
// Kinds. S is the type of the step's settings, and Extracted is the data that it extracts from a line. field locates
// those settings within Settings. If field is nil, they are stored in Settings.Other.
func newStatefulKind[S, Extracted any](k kind.Kind[S, Extracted], field func(*Settings) **S) Kind {
	get := func(s *Settings) *S { return *field(s) }
	set := func(s *Settings, settings *S) { *field(s) = settings }
	if field == nil {
		get = func(s *Settings) *S {
			settings, _ := s.Other[k.Name].(*S)
			return settings
		}
		set = func(s *Settings, settings *S) { s.Other = settingsByKind{k.Name: settings} }
	}
	return Kind{
		Name: k.Name,
		Keys: func(s *Settings) configkey.Set {
			var settings *S
			return configkey.Set{k.Name: k.Type.Bind(&settings, configkey.InvalidatesState, k.Doc).OnPresent(func() { set(s, settings) })}
		},
		Refuses:  k.Refuses,
		Stateful: true,
		Keeps:    "keys",
		isSet:    func(s *Settings) bool { return get(s) != nil },
		traits: func(s *Settings) (t Traits) {
			if k.Traits != nil {
				t = k.Traits(get(s))
			}
			t.ReadsJSON = true
			return t
		},
		sourceUsage: func(s *Settings) jq.SourceUsage { return sourceUsageOf(k.Filters(get(s))...) },
		filters:     func(s *Settings) []string { return k.Filters(get(s)) },
		stateSettings: func(s Settings) Settings {
			// k.Lasting returns a copy of the settings with only those on which the stored state depends.
			if k.Lasting != nil {
				set(&s, new(k.Lasting(*get(&s))))
			}
			return s
		},
		newOperator: func(cfg *Config) (operator.Operator, error) {
			settings := get(&cfg.Settings)
			p, err := cfg.compileFilters(k.Filters(settings)...)
			if err != nil {
				return nil, err
			}
			// Endless means that the step's input is unbounded.
			env := kind.Env{Endless: cfg.Endless, SpillDir: cfg.SpillDir, Log: cfg.Log.With("role", cfg.Role)}
			// The operator passes the lines to the step in input order.
			return newTwoPassOperator(cfg, p, k.Open(settings, env)), nil
		},
	}
}

// kindOf returns the kind that s selects. It returns the zero Kind if s is nil or selects none.
func kindOf(s *Settings) Kind {
	for i := 0; s != nil && i < len(Kinds); i++ {
		if Kinds[i].isSet(s) {
			return Kinds[i]
		}
	}
	return Kind{}
}

// KindOfRole returns the kind of a role as recorded in the cluster's Raft log. It returns the zero Kind if the role is
// not a step.
func KindOfRole(r topology.Role) Kind {
	for _, k := range Kinds {
		if r.Settings[k.Name] != "" {
			return k
		}
	}
	return Kind{}
}

// TraitsOf returns the traits of a step. It returns the zero Traits if s is nil.
func TraitsOf(s *Settings) (t Traits) {
	if k := kindOf(s); k.traits != nil {
		t = k.traits(s)
		t.Name, t.Stateful = k.Name, k.Stateful
	}
	return t
}

// SourceUsage reports whether the filters of a step use $meta or input_filename. s may be nil.
func SourceUsage(s *Settings) jq.SourceUsage {
	if k := kindOf(s); k.sourceUsage != nil {
		return k.sourceUsage(s)
	}
	return jq.SourceUsage{}
}

// FieldsRead reports which fields of its input lines a step reads.
func FieldsRead(s *Settings) jq.FieldUsage {
	if k := kindOf(s); k.fieldsRead != nil {
		return k.fieldsRead(s)
	}
	return jq.FieldUsage{}
}

// StateFormat returns a string that identifies the settings on which the stored state of a stateful step depends. The
// store rejects state that was written under a different format.
func StateFormat(s *Settings) string {
	format, _ := stablejson.Marshal(kindOf(s).stateSettings(*s)) // Settings always encodes successfully.
	return string(format)
}
