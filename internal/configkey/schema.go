package configkey

import "maps"

// A Schema is a JSON Schema in draft 7, which all common editors support. It describes the shape of a value, but not
// which keys may be combined.
type Schema map[string]any

// TextSchema accepts any scalar, because a number or a boolean is read as the string that spells it.
var TextSchema = Schema{"type": []string{"string", "number", "boolean"}}

// Schema returns the schema of a mapping that may contain the keys of s, and must contain those in required.
func (s Set) Schema(required ...string) Schema {
	properties := make(map[string]Schema, len(s))
	for name, key := range s {
		properties[name] = maps.Clone(key.Schema)
		properties[name]["description"] = keyDescription{key.Doc, key.Edit} // Edit is the effect of changing the key; only Doc appears in the JSON.
	}
	schema := Schema{"type": "object", "properties": properties, "additionalProperties": false}
	if len(required) > 0 {
		schema["required"] = required
	}
	return schema
}

// MapOf returns the schema of a mapping with arbitrary keys.
func MapOf(value Schema) Schema { return Schema{"type": "object", "additionalProperties": value} }

// ListOf returns the schema of a non-empty list.
func ListOf(item Schema) Schema { return Schema{"type": "array", "items": item, "minItems": 1} }

// AnyOf returns the schema of a value that may take any of several forms.
func AnyOf(forms ...Schema) Schema { return Schema{"anyOf": forms} }

// TextOrListSchema accepts a string or a list of strings.
var TextOrListSchema = AnyOf(TextSchema, ListOf(TextSchema))

// IntegerSchema returns the schema of an integer that is at least minimum. It also accepts strings of digits, because
// most editors parse 1_000 as a string.
func IntegerSchema(minimum int) Schema {
	return Schema{"type": []string{"integer", "string"}, "minimum": minimum, "pattern": "^[0-9_]+$"}
}
