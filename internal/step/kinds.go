package step

import (
	"encoding/json"

	"weir/internal/configkey"
	"weir/internal/state/operator"
	"weir/internal/step/aggregate"
	"weir/internal/step/dedupe"
	"weir/internal/step/jq"
	"weir/internal/step/kind"
	"weir/internal/step/lookup"
	"weir/internal/step/parse"
	"weir/topology"
)

// Kinds is the table of steps, in the order in which messages list them. The function in a row finds the field of Settings that a
// release has given the kind. A new kind passes nil, and needs no field.
var Kinds = []Kind{
	parseKind,
	jqKind,
	routeKind,
	lookupKind,
	aggregateKind,
	newRow(dedupe.Kind, func(s *Settings) **dedupe.Settings { return &s.Dedupe }),
	goKind,
}

// Settings says what a step does: exactly one field is set, but for Raw. Its JSON is part of the program hash.
type Settings struct {
	JQ        string           `json:",omitempty"` // a filter, whose outputs go on
	Raw       bool             `json:",omitempty"` // of JQ: strings go on as text, as with jq -r
	Routes    []Route          `json:",omitempty"` // the first that matches a line names its port
	Lookup    *lookup.Spec     `json:",omitempty"`
	Parse     *parse.Spec      `json:",omitempty"`
	Aggregate *aggregate.Spec  `json:",omitempty"`
	Dedupe    *dedupe.Settings `json:",omitempty"`
	Go        string           `json:",omitempty"` // the name of Go code that the node's program has: see node.Funcs
	Other     others           `json:",omitempty"` // a kind without a field; only a pipeline file sets it
}

// others holds the settings of a kind that has no field in Settings, under its name. The row of the kind knows their type.
type others map[string]any

// These types are declared in the packages below.
type (
	Traits       = kind.Traits
	Table        = kind.Table
	Window       = kind.Window
	RejectedKeys = kind.RejectedKeys
)

// A Kind is a row of Kinds. Its exported fields hold whatever the settings are, so they are known of a role in the cluster's log too.
type Kind struct {
	Name    string                   // the key of a role that selects it
	Keys    func(*Settings) keys.Set // Name, and the keys that go beside it
	Refuses []RejectedKeys           // These keys of a role make no sense with it.

	UserCode bool   // It is compiled into the user's program, so it cannot travel to other nodes.
	Stateful bool   // It always runs as an operator.
	Keeps    string // This plural names its state in messages; "": it has none, so it may change while it runs.

	isSet   func(*Settings) bool
	traits  func(*Settings) Traits
	uses    func(*Settings) jq.Uses  // nil: its filters know nothing of where a line comes from
	reads   func(*Settings) jq.Reads // nil: it needs all of each line
	lasting func(Settings) Settings  // It leaves out what may change while the state stays. Each kind with operate has it.
	compile func(*Config) (newTaker func() taker, err error)
	operate func(*Config) (operator.Operator, error)
}

// newRow makes the row of a kind whose settings are in a field of Settings, or among its others if field is nil.
func newRow[S, Found any](k kind.Kind[S, Found], field func(*Settings) **S) Kind {
	get := func(s *Settings) *S { return *field(s) }
	set := func(s *Settings, own *S) { *field(s) = own }
	if field == nil {
		get = func(s *Settings) *S {
			own, _ := s.Other[k.Name].(*S)
			return own
		}
		set = func(s *Settings, own *S) { s.Other = others{k.Name: own} }
	}
	return Kind{
		Name: k.Name,
		Keys: func(s *Settings) keys.Set {
			var own *S
			return keys.Set{k.Name: k.Type.Bind(&own, keys.InvalidatesState, k.Doc).OnPresent(func() { set(s, own) })}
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
		uses: func(s *Settings) jq.Uses { return usesOf(k.Filters(get(s))...) },
		lasting: func(s Settings) Settings {
			if k.Lasting != nil {
				set(&s, new(k.Lasting(*get(&s))))
			}
			return s
		},
		operate: func(cfg *Config) (operator.Operator, error) {
			own := get(&cfg.Settings)
			p, err := cfg.compileFilters(k.Filters(own)...)
			if err != nil {
				return nil, err
			}
			env := kind.Env{Endless: cfg.Endless, SpillDir: cfg.SpillDir, Log: cfg.Log.With("role", cfg.Role)}
			return newOrdered(cfg, p, k.Open(own, env)), nil
		},
	}
}

// kindOf returns the kind of a step, which may be nil. It returns the zero Kind if none is set.
func kindOf(s *Settings) Kind {
	for i := 0; s != nil && i < len(Kinds); i++ {
		if Kinds[i].isSet(s) {
			return Kinds[i]
		}
	}
	return Kind{}
}

// KindOfRole returns the kind of a role in the cluster's log. It returns the zero Kind if the role is no step.
func KindOfRole(r topology.Role) Kind {
	for _, k := range Kinds {
		if r.Settings[k.Name] != "" {
			return k
		}
	}
	return Kind{}
}

// TraitsOf returns the traits of a step. It returns none for nil.
func TraitsOf(s *Settings) (t Traits) {
	if k := kindOf(s); k.traits != nil {
		t = k.traits(s)
		t.Name, t.Stateful = k.Name, k.Stateful
	}
	return t
}

// SourceUsage returns what the filters of a step, which may be nil, ask about where their lines come from.
func SourceUsage(s *Settings) jq.Uses {
	if k := kindOf(s); k.uses != nil {
		return k.uses(s)
	}
	return jq.Uses{}
}

// FieldsRead returns what a step needs of its lines.
func FieldsRead(s *Settings) jq.Reads {
	if k := kindOf(s); k.reads != nil {
		return k.reads(s)
	}
	return jq.Reads{}
}

// StateFormat names the settings on which the state of a step depends that runs as an operator. State of another format is refused.
func StateFormat(s *Settings) string {
	format, _ := json.Marshal(kindOf(s).lasting(*s)) // Settings can be encoded.
	return string(format)
}
