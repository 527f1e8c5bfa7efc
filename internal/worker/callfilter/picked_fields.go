package callfilter

import (
	"regexp"
	"slices"
	"strings"
)

// A PickedField is a member of a request that is a copy of a top-level field of the document.
type PickedField struct {
	Name  string // in the request; needs no escaping in JSON
	Field string // in the document
}

// pickPattern matches one member of a jq object that only copies a field: text, "my text", or input: .text.
var pickPattern = regexp.MustCompile(`^\s*(?:([A-Za-z_]\w*)|"([^"\\\x00-\x1f]*)")\s*(?::\s*\.([A-Za-z_]\w*)\s*)?$`)

// singleFieldPattern matches a filter that is only a top-level field.
var singleFieldPattern = regexp.MustCompile(`^\s*\.([A-Za-z_]\w*)\s*$`)

// SingleField returns the name in a filter such as .text, or "" for any other filter.
func SingleField(filter string) string {
	if m := singleFieldPattern.FindStringSubmatch(filter); m != nil {
		return m[1]
	}
	return ""
}

// PickedFields returns the members of a valid filter such as {text, ms}, or nil if the filter does anything but pick
// fields.
func PickedFields(filter string) (picked []PickedField) {
	members, isOpened := strings.CutPrefix(strings.TrimSpace(filter), "{")
	members, isClosed := strings.CutSuffix(members, "}")
	if !isOpened || !isClosed {
		return nil
	}
	for member := range strings.SplitSeq(members, ",") {
		m := pickPattern.FindStringSubmatch(member)
		if m == nil {
			return nil
		}
		p := PickedField{Name: m[1] + m[2], Field: m[3]}
		if p.Field == "" {
			p.Field = p.Name
		}
		if slices.ContainsFunc(picked, func(other PickedField) bool { return other.Name == p.Name }) {
			return nil
		}
		picked = append(picked, p)
	}
	return picked
}
