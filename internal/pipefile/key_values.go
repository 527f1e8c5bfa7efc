package pipefile

// This file flattens a role into the list of keys that it sets. Package plan uses that list to detect which keys differ
// between two versions of a pipeline file.

import (
	"regexp"
	"strings"
	"sync"

	"weir/internal/configkey"
	"weir/internal/expr/urltemplate"
)

// A KeyValue is one configuration key that a role sets.
type KeyValue struct {
	Path string               // dotted path, such as tap.kafka.topic
	Edit configkey.EditEffect // what changing the key means for a pipeline that has already run
	// Written is the value as a single line of YAML, and Value is the same with variables expanded. For a key named `url`,
	// both contain only the host and the path, and so no credentials. Nothing is removed from other values, which may
	// therefore contain secrets.
	Written, Value string
	// requestQuery is the query that Written lacks, with its question mark, if the key is the URL of an endpoint.
	requestQuery string
}

// roleKeys returns the declarations of a role's keys. They share one Role, so the caller must not call their Read.
var roleKeys = sync.OnceValue(func() configkey.Set { return new(Role).keySet() })

var roleSchema = sync.OnceValue(func() configkey.Schema { return roleKeys().Schema() })

// RoleEditEffects returns the effect of editing each key of a role, indexed by path. The caller must not modify the
// map.
var RoleEditEffects = sync.OnceValue(func() map[string]configkey.EditEffect { return roleSchema().EditEffects() })

var (
	variablePattern = regexp.MustCompile(`\$\{\w+\}`)
	// urlAccessPattern matches the parts of a URL that specify how to connect rather than to what: the scheme, the
	// credentials and the query.
	urlAccessPattern = regexp.MustCompile(`^\w+://([^/]*@)?|\?.*`)
)

// KeyValues returns the keys that a role sets, sorted by path. It returns nil for a File built in Go.
func (f *File) KeyValues(role string) (result []KeyValue) {
	// A role that weir generates, such as the one that adds up an aggregate's partial sums, has the keys of the role from
	// which it was generated.
	declaration := f.sources[f.DeclaredName(role)]
	if declaration.node == nil { // the role has no node in a YAML syntax tree
		return nil
	}
	values := f.Variables(role)
	for _, key := range roleSchema().PresentKeys(declaration.node) {
		kv := KeyValue{Path: key.Path, Edit: key.Edit}
		if key.Value != nil { // nil for a key that only contains other keys, which are listed separately
			kv.Written = formatValue(key)
		}
		kv.Value = variablePattern.ReplaceAllStringFunc(f.chooseDefaults(role, kv.Written), func(variable string) string {
			name := strings.Trim(variable, "${}")
			if key.Path == "args" && urltemplate.IsCredentialName(name) { // A new credential is no edit.
				return variable
			}
			return values[name]
		})
		if i := strings.Index(kv.Written, "?"); i >= 0 && key.Path == "http.url" {
			kv.requestQuery = kv.Written[i:]
		}
		if strings.HasSuffix(key.Path, ".url") {
			kv.Written = urlAccessPattern.ReplaceAllString(kv.Written, "")
			kv.Value = urlAccessPattern.ReplaceAllString(kv.Value, "")
		}
		result = append(result, kv)
	}
	return result
}

// formatValue returns the value of a key as a single line.
func formatValue(key configkey.PresentKey) string {
	if key.Path == "args" {
		return argsToFlowYAML(key.Value)
	}
	if text, ok := configkey.Scalar(key.Value); ok {
		return text
	}
	return toFlowYAML(key.Path[strings.LastIndex(key.Path, ".")+1:], key.Value)
}
