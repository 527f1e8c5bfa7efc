package configkey

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/base/spellcheck"
)

// foreignKeyHints helps users who write a key from another tool, such as "replicas" or "image", in a pipeline file. It
// maps such keys to a hint that names the weir equivalent. The first row that applies is used.
var foreignKeyHints = []struct {
	foreignKeys  string // foreign keys, separated by spaces; in lower case, and without "-", "_" and "."
	ifKeyAllowed string // the row applies only within a YAML mapping in which this key of weir is allowed
	hint         string
}{
	{"retries retry maxretries maxattempts", "attempts", "write attempts, which counts the first try too"},
	{"retries maxretries attempts", "method", "write attempts with the role, as in {http: URL, attempts: 5}"},
	{"concurrency workers threads parallel parallelism processes", "procs",
		"write procs for the processes of a program, or capacity for the requests of an endpoint"},
	{"concurrency workers threads parallel parallelism procs capacity", "method", "write capacity with the role, as in {http: URL, capacity: 8}"},
	{"replicas instances scale count", "procs",
		"write nodes for the number of nodes that weir up starts, procs for the processes on each, or copies for the replicas of state"},
	{"rate ratelimit", "method", "it belongs on a role, as in {http: URL, rate: 50/s}"},
	{"ratelimit throttle rps qps", "procs", "write rate, as in rate: 50/s"},
	{"batchsize", "batch", "write batch: {lines: 32}"},
	{"size count max records", "lines", "write lines"},
	{"cache", "remember", "write remember: true, which stores each response and makes one call for each line"},
	{"command cmd args run script shell program entrypoint", "exec", "write sh: 'COMMAND', or exec: [PROGRAM, ARG]"},
	{"image container", "exec", "weir runs programs, not containers: write exec: [PROGRAM, ARG]"},
	{"environment", "env", "write env, as in env: {TZ: UTC}"},
	{"url endpoint", "http", "write http: URL"},
	{"filter map transform select", "jq", "write jq, as in jq: 'select(.status >= 500)'"},
	{"source input", "tap", "a source is a tap, as in {tap: {file: in.jsonl}}"},
	{"destination dest target", "sink", "a destination is a sink, as in {sink: {file: out.jsonl}}"},
	{"file path", "tap", "write {tap: {file: PATH}} to read it, {sink: {file: PATH}} to write it, or files to ship it with a program"},
	{"dependson after next from to inputs outputs", "tap", "the graph connects the roles, as in graph: a -> b"},
	{"tags labels nodeselector", "needs", "write needs, with the tags that a node must have"},
	{"path filename", "file", "write file"},
	{"bootstrapservers servers", "brokers", "write brokers"},
	{"groupid consumergroup", "group", "write group"},
	{"name", "graph", "write pipeline: NAME"},
	{"services steps stages tasks jobs nodes workers", "graph", "write roles, which defines what each stage of the graph does"},
	{"cron", "schedule", "write schedule, as in schedule: '0 3 * * *'"},
}

// foreignKeyHint returns the hint for an unknown key in a YAML mapping that may contain only allowedKeys, or "".
func foreignKeyHint(key string, allowedKeys Set) string {
	normalized := strings.ToLower(strings.NewReplacer("-", "", "_", "", ".", "").Replace(key))
	for _, row := range foreignKeyHints {
		if _, applies := allowedKeys[row.ifKeyAllowed]; applies && slices.Contains(strings.Fields(row.foreignKeys), normalized) {
			return row.hint
		}
	}
	return ""
}

// An openMapping is a mapping of which the Decoder is reading one value.
type openMapping struct {
	subject string
	known   Set
	key     string // of that value
}

// levelHint says where a key belongs that the mapping n lacks: within one of its values, or in one of the mappings that
// enclose it. It returns "" if none of those has the key.
func levelHint(key string, n Node, known Set, enclosing []openMapping) string {
	for sibling, value := range Pairs(n) {
		if path := known[sibling.Value].Schema.pathTo(key, value); path != nil {
			return "within " + strings.Join(append(path, sibling.Value), " within ")
		}
	}
	for _, m := range slices.Backward(enclosing) {
		if _, ok := m.known[key]; ok && key != m.key {
			return fmt.Sprintf("to %s, beside %s", m.subject, m.key)
		}
	}
	return ""
}

// nestedCorrections returns the settings within the values of a mapping of which key may be a misspelling, as in http.header.
// Those within the values that n has take precedence.
func nestedCorrections(key string, n Node, known Set) []string {
	var present, absent []string
	for _, parent := range slices.Sorted(maps.Keys(known)) {
		var names []string
		forms, _ := known[parent].Schema["anyOf"].([]Schema)
		for _, form := range append(slices.Clip(forms), known[parent].Schema) {
			properties, _ := form["properties"].(map[string]Schema)
			names = slices.AppendSeq(names, maps.Keys(properties))
		}
		for _, name := range spellcheck.Corrections(key, SortedUnique(names)) {
			if ValueOf(n, parent) != nil {
				present = append(present, parent+"."+name)
			} else {
				absent = append(absent, parent+"."+name)
			}
		}
	}
	if present == nil && len(absent) <= maxSuggestions {
		return absent
	}
	return present
}

// maxSuggestions is how many settings of other mappings an error may suggest.
const maxSuggestions = 3

// pathTo returns the keys that lead from the value n to a mapping that may have key, from the innermost on. It follows only
// the keys that n has. The result is empty if n is that mapping, and nil if there is none.
func (s Schema) pathTo(key string, n Node) []string {
	forms, _ := s["anyOf"].([]Schema)
	for _, form := range append(slices.Clip(forms), s) {
		properties, _ := form["properties"].(map[string]Schema)
		if properties[key] != nil {
			return []string{}
		}
		if properties == nil || !IsMapping(n) {
			continue
		}
		for child, value := range Pairs(n) {
			if path := properties[child.Value].pathTo(key, value); path != nil {
				return append(path, child.Value)
			}
		}
	}
	return nil
}

// notMappingError returns the error for a value n that should have been a YAML mapping. The error shows an example. If
// the mapping has only one required key and n is a valid value for that key, the example uses n: a user who wrote
// "batch: 32" is shown "batch: {lines: 32}".
func (o Object[T]) notMappingError(d *Decoder, n Node, key string, allowedKeys Set) error {
	example := o.Example
	// o.Needs lists the required keys. Only an unquoted scalar (isPlain) is copied into the example.
	if len(o.Needs) == 1 && isPlain(n) && !strings.ContainsAny(n.Value, ",[]{}") && allowedKeys[o.Needs[0]].Read(d, n, o.Needs[0]) == nil {
		example = "{" + o.Needs[0] + ": " + n.Value + "}"
	}
	return d.Errorf(n, "%s must be a mapping, as in %[1]s: %s, not %s", key, example, DescribeNode(n))
}
