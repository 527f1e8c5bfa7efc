package spec

// This file has what the key csv of a tap means to the rest of the pipeline. It is pure.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// withDialect adds the dialect of a put tap to the settings of its role, as JSON. Any node may read what is put, also one without the file.
func (r Role) withDialect(settings map[string]string) map[string]string {
	if r.tap().Unserved && r.Tap.Dialect != nil {
		text, _ := json.Marshal(r.Tap.Dialect) // it can be encoded
		settings["csv"] = string(text)
	}
	return settings
}

// comparison matches a field of the input that a filter compares with a number, on either side.
var comparison = regexp.MustCompile(`(?:^|[\s(,|])\.(\w+)\s*(?:[<>]=?|[=!]=)\s*-?\d|(?:^|[\s(,|])-?\d[\d.]*\s*(?:[<>]=?|[=!]=)\s*\.(\w+)\s*(?:$|[)\s,])`)

// comparedStrings returns a warning for each field of a CSV tap that a step directly downstream compares with a number, though it is a string.
func (f *File) comparedStrings(name string) (texts []string) {
	t := f.Roles[name].Tap
	if t == nil || !t.CSV {
		return nil
	}
	c := *cmp.Or(t.Dialect, new(Dialect))
	steps := make(map[string]string) // by field
	for _, e := range f.Pipeline.Graph.Edges {
		s := f.Roles[e.To].Step
		if e.From != name || s == nil {
			continue
		}
		filters := s.JQ
		for _, r := range s.Routes {
			filters += "," + r.Filter
		}
		for _, at := range comparison.FindAllStringSubmatchIndex(filters, -1) {
			field, before := filters[max(at[2], at[4]):max(at[3], at[5])], filters[:at[0]]
			converted := strings.Contains(before, "tonumber") || strings.Contains(before, "fromjson") || strings.Contains(before, "length")
			if !slices.Contains(c.Numbers, field) && !(converted && strings.Count(before, field) > 0) {
				steps[field] = e.To
			}
		}
	}
	fields := slices.Sorted(maps.Keys(steps))
	c.Numbers = slices.Concat(c.Numbers, fields)
	for _, field := range fields {
		texts = append(texts, fmt.Sprintf("reads %s as a string, and role %s compares it with a number: write %s", field, steps[field], c))
	}
	return texts
}
