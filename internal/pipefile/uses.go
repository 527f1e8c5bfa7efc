package pipefile

// The keys that a role has, for the comparison of two versions of a file. Pure but for variables of the environment.

import (
	"regexp"
	"strings"
	"sync"

	"weir/internal/base/keys"
)

// A Use is a key that a role has.
type Use struct {
	Path string // It is dotted, as in tap.kafka.topic.
	Edit keys.Edit
	// Written is its value as one line of YAML, and Value is the same with the values of variables. Of a key named url, both have only
	// the host and the path. Any other may be secret.
	Written, Value string
}

var roleSchema = sync.OnceValue(func() keys.Schema { return new(Role).keys().Schema() })

// RoleEdits returns what a change of each key of a role means, by its path. The caller must not change the map.
var RoleEdits = sync.OnceValue(func() map[string]keys.Edit { return roleSchema().Edits() })

var (
	variables = regexp.MustCompile(`\$\{\w+\}`)
	// access matches the parts of a URL that say how to connect, and not to what.
	access = regexp.MustCompile(`^\w+://([^/]*@)?|\?.*`)
)

// Uses returns the keys of a role, sorted by path. A File made in Go has none.
func (f *File) Uses(role string) (uses []Use) {
	section := f.sections[f.WrittenName(role)]
	if section.node == nil {
		return nil
	}
	values := f.Variables(role)
	for _, u := range roleSchema().Uses(section.node) {
		use := Use{Path: u.Path, Edit: u.Edit}
		if u.Value != nil {
			use.Written = valueText(u)
		}
		use.Value = variables.ReplaceAllStringFunc(use.Written, func(v string) string { return values[strings.Trim(v, "${}")] })
		if strings.HasSuffix(u.Path, ".url") {
			use.Written = access.ReplaceAllString(use.Written, "")
			use.Value = access.ReplaceAllString(use.Value, "")
		}
		uses = append(uses, use)
	}
	return uses
}

func valueText(u keys.Use) string {
	if text, ok := keys.Scalar(u.Value); ok {
		return text
	}
	return flowText(u.Path[strings.LastIndex(u.Path, ".")+1:], u.Value)
}
