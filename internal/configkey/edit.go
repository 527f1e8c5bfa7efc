package configkey

import (
	"maps"
	"slices"
)

// EditEffect says what a change of a key means for a pipeline that has already run. Package plan decides by it whether the pipeline can
// continue. For a key whose value is a mapping, it is the meaning of adding or removing that key.
type EditEffect string

const (
	// TuningOnly says that no result depends on the key.
	TuningOnly EditEffect = "tunes"
	// ChangesResults says that later lines get other results, while positions and state stay valid.
	ChangesResults EditEffect = "computes"
	// ChangesRecordIDs says that records end elsewhere or take another path, so a record that is sent again would have another ID.
	ChangesRecordIDs EditEffect = "cuts"
	// ChangesLocation says that the key names an input or an output. Each input has a position of its own.
	ChangesLocation EditEffect = "locates"
	// ChangesStartPosition says that the key matters only to a tap without a position.
	ChangesStartPosition EditEffect = "begins"
	// ResetsPosition says that a tap loses its position, and reads the same input again.
	ResetsPosition EditEffect = "rereads"
	// InvalidatesState says that the state of the role is of no use with another value.
	InvalidatesState EditEffect = "defines"
	// ChangesFormat says that what a sink writes no longer fits what it has written.
	ChangesFormat EditEffect = "formats"
	// GroupsKeys says that the key only holds other keys, which decide.
	GroupsKeys EditEffect = "groups"
)

// description is what a Schema says of a key. Only its text is published.
type description struct {
	text string
	edit EditEffect
}

func (d description) MarshalText() ([]byte, error) { return []byte(d.text), nil }

// EditEffects returns the Edit of each key that a value can have, at any depth. A key is named by its path, as in roles.*.tap.file.
func (s Schema) EditEffects() map[string]EditEffect {
	edits := make(map[string]EditEffect)
	addBelow := func(prefix string, inner Schema) {
		for path, edit := range inner.EditEffects() {
			edits[prefix+path] = edit
		}
	}
	for name, property := range s.properties() {
		edits[name] = property.edit()
		addBelow(name+".", property)
	}
	if value, ok := s["additionalProperties"].(Schema); ok {
		addBelow("*.", value)
	}
	if item, ok := s["items"].(Schema); ok {
		addBelow("", item)
	}
	return edits
}

// PresentKey is a key that a file has.
type PresentKey struct {
	Path  string // It is dotted, as in tap.kafka.topic.
	Edit  EditEffect
	Value Node // It is nil if the value consists of further keys, each of which is a Use too.
}

// PresentKeys returns the keys of the valid mapping n at any depth, sorted by path.
func (s Schema) PresentKeys(n Node) (uses []PresentKey) {
	properties := s.properties()
	for _, name := range slices.Sorted(maps.Keys(KeyNodes(n))) {
		property, value := properties[name], ValueOf(n, name)
		if !IsMapping(value) || len(property.properties()) == 0 {
			uses = append(uses, PresentKey{name, property.edit(), value})
			continue
		}
		uses = append(uses, PresentKey{name, property.edit(), nil})
		for _, inner := range property.PresentKeys(value) {
			inner.Path = name + "." + inner.Path
			uses = append(uses, inner)
		}
	}
	return uses
}

// properties returns the keys of that form of a value which is a mapping with declared keys.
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

func (s Schema) edit() EditEffect {
	d, _ := s["description"].(description)
	return d.edit
}
