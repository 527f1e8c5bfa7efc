package pipefile

// The keys that a role has, for the comparison of two versions of a file. Pure but for variables of the environment.

import (
	"regexp"
	"strings"
	"sync"

	"weir/internal/configkey"
)

// KeyValue is a key that a role has.
type KeyValue struct {
	Path string // It is dotted, as in tap.kafka.topic.
	Edit configkey.EditEffect
	// Written is its value as one line of YAML, and Value is the same with the values of variables. Of a key named url, both have only
	// the host and the path. Any other may be secret.
	Written, Value string
}

var roleSchema = sync.OnceValue(func() configkey.Schema { return new(Role).keys().Schema() })

// RoleEditEffects returns what a change of each key of a role means, by its path. The caller must not change the map.
var RoleEditEffects = sync.OnceValue(func() map[string]configkey.EditEffect { return roleSchema().EditEffects() })

var (
	variables = regexp.MustCompile(`\$\{\w+\}`)
	// access matches the parts of a URL that say how to connect, and not to what.
	access = regexp.MustCompile(`^\w+://([^/]*@)?|\?.*`)
)

// KeyValues returns the keys of a role, sorted by path. A File made in Go has none.
func (f *File) KeyValues(role string) (uses []KeyValue) {
	section := f.sections[f.DeclaredName(role)]
	if section.node == nil {
		return nil
	}
	values := f.Variables(role)
	for _, u := range roleSchema().PresentKeys(section.node) {
		use := KeyValue{Path: u.Path, Edit: u.Edit}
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

func valueText(u configkey.PresentKey) string {
	if text, ok := configkey.Scalar(u.Value); ok {
		return text
	}
	return flowText(u.Path[strings.LastIndex(u.Path, ".")+1:], u.Value)
}
