package configkey

import (
	"maps"
	"slices"
)

// An EditEffect classifies what changing a configuration key means for a pipeline that has already run. Every key
// declares one, and package plan uses it to decide whether the pipeline can continue from its stored progress.
//
// If a key's value is a mapping, the keys inside it declare their own effects. The effect of the outer key then applies
// only when the mapping as a whole is added or removed.
type EditEffect string

const (
	// TuningOnly means that no result depends on the key.
	TuningOnly EditEffect = "tunes"
	// ChangesResults means that later lines get different results, while positions and state remain valid.
	ChangesResults EditEffect = "computes"
	// ChangesRecordIDs means that the input is split into other records, or that records take another route through the
	// graph. IDs are derived from both, so a redelivered record would have a different ID.
	ChangesRecordIDs EditEffect = "cuts"
	// ChangesLocation means that the key says which input is read or which output is written. Positions are stored per
	// input, so that of the old input does not apply to the new one.
	ChangesLocation EditEffect = "locates"
	// ChangesStartPosition means that the key matters only to a tap that has no stored position yet.
	ChangesStartPosition EditEffect = "begins"
	// ResetsPosition means that a tap loses its position, and reads the same input again.
	ResetsPosition EditEffect = "rereads"
	// InvalidatesState means that the role's stored state is unusable with a different value.
	InvalidatesState EditEffect = "defines"
	// ChangesFormat means that a sink's new output is incompatible with what it has already written.
	ChangesFormat EditEffect = "formats"
	// GroupsKeys means that the key only contains other keys, whose own effects apply.
	GroupsKeys EditEffect = "groups"
)

// A Schema is a JSON Schema, held as a map. A keyDescription is the "description" entry in the Schema of a key. It also
// carries the key's EditEffect, but only the text is included in the published JSON.
type keyDescription struct {
	text   string
	effect EditEffect
}

func (d keyDescription) MarshalText() ([]byte, error) { return []byte(d.text), nil }

// EditEffects returns the effect of each key that the schema declares, at any depth. The result is indexed by dotted
// paths such as "roles.*.tap.file", in which * stands for a name that the user chooses.
func (s Schema) EditEffects() map[string]EditEffect {
	effects := make(map[string]EditEffect)
	addNested := func(prefix string, inner Schema) {
		for path, effect := range inner.EditEffects() {
			effects[prefix+path] = effect
		}
	}
	for name, property := range s.properties() {
		effects[name] = property.editEffect()
		addNested(name+".", property)
	}
	if value, ok := s["additionalProperties"].(Schema); ok {
		addNested("*.", value)
	}
	if item, ok := s["items"].(Schema); ok {
		addNested("", item)
	}
	return effects
}

// A PresentKey is a declared key that occurs in a file.
type PresentKey struct {
	Path  string     // dotted path, such as tap.kafka.topic
	Edit  EditEffect // the effect of editing the key
	Value Node       // nil if the value consists of nested keys, each of which has its own PresentKey
}

// PresentKeys returns the keys that occur in the mapping n, at any depth, sorted by path. n must be valid for the
// schema.
func (s Schema) PresentKeys(n Node) (present []PresentKey) {
	properties := s.properties()
	for _, name := range slices.Sorted(maps.Keys(KeyNodes(n))) {
		property, value := properties[name], ValueOf(n, name)
		if !IsMapping(value) || len(property.properties()) == 0 {
			present = append(present, PresentKey{name, property.editEffect(), value})
			continue
		}
		present = append(present, PresentKey{name, property.editEffect(), nil})
		for _, inner := range property.PresentKeys(value) {
			inner.Path = name + "." + inner.Path
			present = append(present, inner)
		}
	}
	return present
}

// properties returns the schemas of the declared keys of a mapping. If the schema allows several forms of the value
// ("anyOf"), such as a string or a mapping, it uses the first form that declares keys.
func (s Schema) properties() map[string]Schema {
	forms, _ := s["anyOf"].([]Schema)
	for _, form := range forms {
		if properties := form.properties(); properties != nil {
			return properties
		}
	}
	properties, _ := s["properties"].(map[string]Schema)
	return properties
}

func (s Schema) editEffect() EditEffect {
	d, _ := s["description"].(keyDescription)
	return d.effect
}
