package plan

// What lint finds about single keys of a role.

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"weir/internal/connector/csv"
	"weir/topology"
)

// lintSpeculate returns why no other node could repeat the work of a role that has speculate.
func (p *Plan) lintSpeculate(name string) []string {
	r := p.of(name)
	refuse := func(why string) []string { return []string{"has speculate, but " + why + ": leave speculate out"} }
	switch {
	case !r.Speculate:
		return nil
	case r.Mode == topology.KindWhole:
		return refuse("with mode: whole only one node has its input")
	case r.gathers() != "":
		return refuse("a merge or an order binds each record to one node")
	case r.Rate > 0:
		return refuse("repeated work would exceed its rate")
	}
	for _, e := range p.index.In(name) {
		if _, keyed := p.index.Key(e); keyed {
			return refuse(fmt.Sprintf("the key of %s binds each record to one node", e))
		}
		if p.index.LossyOf(e) != "" {
			return refuse(fmt.Sprintf("nothing waits for the records of the lossy edge %s", e))
		}
	}
	return nil
}

// lintBatch returns why a role that has batch could not get batches.
func (p *Plan) lintBatch(name string) []string {
	r := p.of(name)
	refuse := func(format string, args ...any) []string {
		return []string{"has batch, but " + fmt.Sprintf(format, args...)}
	}
	switch {
	case r.Batch == nil:
	case r.HTTP == nil && r.Mode != topology.KindLine && r.Mode != topology.KindFrame:
		return refuse("only a program that stays gets batches: set mode: line or mode: frame")
	case r.Order:
		return refuse("an ordered role gets one record at a time: move order to the next role")
	case r.Merge != nil:
		return refuse("the parts of a merge are no lines: merge in a role before it")
	case r.Attempts == 1:
		return refuse("the lines of a failed batch are sent again: allow at least 2 attempts")
	case r.HTTP == nil && r.Capacity > 0 && r.Capacity < r.Batch.Lines:
		return refuse("its capacity of %d records cannot fill %d lines: leave capacity out", r.Capacity, r.Batch.Lines)
	case r.HTTP == nil:
	case strings.Contains(string(r.HTTP.URL), "{json:"):
		return refuse("a URL with fields needs a request for each line: leave batch out")
	case strings.EqualFold(r.HTTP.Method, "GET"), strings.EqualFold(r.HTTP.Method, "HEAD"):
		return refuse("%s sends no body: use POST", r.HTTP.Method)
	case p.filesFrom(name) != "":
		return refuse("it gets whole files from role %s: leave batch out", p.filesFrom(name))
	}
	return nil
}

// lintGather returns what cannot work with a merge or an order.
func (p *Plan) lintGather(name string) (texts []string) {
	r := p.of(name)
	if e := p.cutBeforeGather[name]; e != nil && r.Records == Blocks {
		texts = append(texts, fmt.Sprintf("cuts blocks, which the key of %s takes apart before a merge or an order: set records: line", e))
	}
	if r.sink.Upserts && r.Nodes > 1 {
		texts = append(texts, fmt.Sprintf("has upsert and %d nodes, but the later line can win only where one node writes in order: set nodes: 1", r.Nodes))
	} else if r.Order && r.Nodes > 1 && r.kind != KindOperator {
		texts = append(texts, fmt.Sprintf("has order: source and %d nodes, and each would have a part of the order: set nodes: 1", r.Nodes))
	}
	return texts
}

// lintDocuments returns what cannot work where a role gets documents.
func (p *Plan) lintDocuments(role string) (texts []string) {
	if p.of(role).Document != nil {
		if from := p.blocksFrom(role); from != "" {
			texts = append(texts, "gets documents, and role "+from+" cuts blocks of many lines: set records: line there")
		}
	}
	return texts
}

// lintDedupe warns where the result of dedupe depends on timing, or its state grows without end.
func (p *Plan) lintDedupe(name string) (texts []string) {
	r := p.of(name)
	if !r.step.DropsRepeats {
		return nil
	}
	if r.Expires && !r.step.Forgets {
		texts = append(texts, "keeps each key on disk for ever, and its input never ends: set within and time")
	}
	const timing = "so timing decides which of their lines with one key is the first"
	sources := slices.Sorted(maps.Keys(p.index.Upstream(p.reads, name)))
	sources = slices.DeleteFunc(sources, func(from string) bool { return !p.reads(from) })
	switch {
	case len(sources) > 1:
		texts = append(texts, fmt.Sprintf("gets lines from roles %s and %s, %s: if these lines differ, choose one with min_by in an aggregate",
			sources[0], sources[1], timing))
	case len(sources) == 1 && p.file.PartitionsInput(sources[0]) && p.Kind(sources[0]) != KindOperator:
		texts = append(texts, fmt.Sprintf("gets the parts of role %s side by side, %s: if these lines differ, choose one with min_by in an aggregate",
			sources[0], timing))
	}
	return texts
}

// comparison matches a field of the input that a filter compares with a number, on either side.
var comparison = regexp.MustCompile(`(?:^|[\s(,|])\.(\w+)\s*(?:[<>]=?|[=!]=)\s*-?\d|(?:^|[\s(,|])-?\d[\d.]*\s*(?:[<>]=?|[=!]=)\s*\.(\w+)\s*(?:$|[)\s,])`)

// comparedStrings returns a warning for each field of a CSV tap that a step directly downstream compares with a number, though it is a string.
func (p *Plan) comparedStrings(name string) (texts []string) {
	t := p.of(name).Tap
	if t == nil || !t.CSV {
		return nil
	}
	c := *cmp.Or(t.Dialect, new(csv.Dialect))
	steps := make(map[string]string) // by field
	for _, e := range p.index.Out(name) {
		filters := p.of(e.To).step.Filters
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
