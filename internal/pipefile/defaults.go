package pipefile

// Some defaults depend on a role's neighbors, such as whether a tap parses CSV. The plan applies one by writing its key into
// the role's YAML, which is then read again. Fingerprints, hashes, shipping and validation therefore treat a default exactly
// like a key that the user has written, and leaving out a key that equals the default is no edit.
//
// Results that an earlier release has made lack these keys. File.WithoutDefaults returns the file that continues them.

import (
	"cmp"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/formatversion"
)

// A Default is a key that the plan has added to a role.
type Default struct {
	Role   string
	Key    string // dotted path, such as tap.csv
	Value  string // one line of YAML
	Reason string // completes a sentence after "since"
	// LaterSet, if not 0, is the formatversion.Defaults that extended the default of the key to this role.
	LaterSet int
	// IsForNewResults is set if existing results keep their shape: they continue without the default until --from-start.
	IsForNewResults bool
}

// ID identifies a default among those of its file.
func (d Default) ID() string { return d.Role + ":" + d.Key }

// Set returns the formatversion.Defaults that introduced the default.
func (d Default) Set() int { return max(d.LaterSet, DefaultSet(d.Key)) }

// Setting returns the key and its value as a user would write them.
func (d Default) Setting() string { return d.Key[strings.LastIndex(d.Key, ".")+1:] + ": " + d.Value }

// FormerValues has, by the path of a key, the value that selects what a role did before that key had a Default. Such a value
// means the same as a key that is neither written nor added, so adding it is no edit.
var FormerValues = map[string]string{
	"tap.csv": "false", "sink.csv": "false", "mode": "each", "order": "any",
	"sink.types": "infer", "tap.hive": "false", "tap.index": "false", "sink.hive": "false", "input": "json",
	"tap.kafka.windows": "close", "tap.types": "text",
}

// laterDefaultSets has the formatversion.Defaults that introduced the default of a key, unless that is the first.
var laterDefaultSets = map[string]int{"tap.kafka.windows": 2, "tap.types": 3}

// DefaultSet returns the formatversion.Defaults that introduced the default of the key with a dotted path.
func DefaultSet(key string) int { return max(laterDefaultSets[key], 1) }

// CompleteDefaultSet returns the last formatversion.Defaults up to which f withholds no default.
func (f *File) CompleteDefaultSet() int {
	set := formatversion.Defaults
	for _, id := range f.withheldDefaults {
		_, key, _ := strings.Cut(id, ":")
		set = min(set, cmp.Or(f.withheldSets[id], DefaultSet(key))-1)
	}
	return set
}

// shorthandKeys names the inner key for which a scalar stands, as in `parse: logfmt`. Any other scalar, such as that of
// `csv: true`, stands for an empty mapping.
var shorthandKeys = map[string]string{"parse": "format"}

// Defaults returns the defaults that the plan has applied.
func (f *File) Defaults() []Default { return f.defaults }

// WithheldDefaults returns the IDs that were given to WithoutDefaults.
func (f *File) WithheldDefaults() []string { return f.withheldDefaults }

// HasKey reports whether the YAML of a role has the key with a dotted path.
func (f *File) HasKey(role, path string) bool {
	n := f.sources[role].node
	for key := range strings.SplitSeq(path, ".") {
		if n == nil || !configkey.IsMapping(n) {
			return false
		}
		n = configkey.ValueOf(n, key)
	}
	return n != nil
}

// SetDefault writes a key into a role, and reports whether it has. It has not if the role's other keys reject that one, if the
// default is withheld, or if the File was built in Go. Only a Resolver may call it, before it adds roles.
func (f *File) SetDefault(d Default) bool {
	if slices.Contains(f.withheldDefaults, d.ID()) {
		if f.withheldSets == nil {
			f.withheldSets = make(map[string]int)
		}
		f.withheldSets[d.ID()] = d.Set()
		return false
	}
	if f.decoder == nil {
		return false
	}
	value, err := (&configkey.Decoder{Source: d.Value}).ParseDocument()
	if err != nil {
		return false
	}
	original, warnings := f.sources[d.Role].node, f.decoder.Warnings
	err = f.decoder.addRole(d.Role, f.decoder.nameNodes[d.Role], configkey.WithKey(original, strings.Split(d.Key, "."), value, shorthandKeys))
	if f.decoder.Warnings = warnings; err != nil { // The first reading has made the same warnings.
		return false
	}
	d.Value = toFlowYAML("", value)
	f.defaults = append(f.defaults, d)
	return true
}

// WithoutDefaults parses the text of f again, and withholds the defaults with the given IDs. Without any, it returns f.
func (f *File) WithoutDefaults(ids []string) (*File, error) {
	if len(ids) == 0 || f.parseAgain == nil {
		return f, nil
	}
	former, err := f.parseAgain(ids)
	if err != nil {
		return nil, err
	}
	// Keep what commands change in a file after they have loaded it.
	former.Pipeline.Schedule = f.Pipeline.Schedule
	for name, r := range former.Roles {
		r.Capacity = f.Roles[name].Capacity
		former.Roles[name] = r
	}
	return former, nil
}

// FormerKeys returns the paths of the keys in which a role has one of FormerValues.
func (f *File) FormerKeys(role string) (paths []string) {
	for _, kv := range f.KeyValues(role) {
		if former, exists := FormerValues[kv.Path]; exists && kv.Value == former {
			paths = append(paths, kv.Path)
		}
	}
	return paths
}
