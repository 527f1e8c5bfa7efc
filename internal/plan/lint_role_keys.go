package plan

// This file has the lint checks for individual keys of a role in the pipeline file, such as "speculate", "batch" and
// "order". Each check returns messages that complete the sentence "role NAME ...".

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/topology"
)

// lintSpeculate checks the key "speculate", which lets an idle node repeat work that a slow node has started. It returns
// an error message if no other node could repeat the role's work.
func (p *Plan) lintSpeculate(name string) []string {
	r := p.role(name)
	reject := func(reason string) []string {
		return []string{"has speculate, but " + reason + ": remove speculate"}
	}
	switch {
	case !r.Speculate:
		return nil
	case r.Mode == topology.KindWhole:
		return reject("with mode: whole only one node has its input")
	case r.assemblyMode() != "": // a merge or an ordered role
		return reject("a merge or an order binds each record to one node")
	case r.Rate > 0:
		return reject("repeated work would exceed its rate")
	}
	for _, e := range p.index.In(name) {
		if _, keyed := p.index.Key(e); keyed {
			return reject(fmt.Sprintf("the key of %s binds each record to one node", e))
		}
		if p.index.LossyOf(e) != "" { // The edge drops records instead of applying backpressure.
			return reject(fmt.Sprintf("nothing waits for the records of the lossy edge %s", e))
		}
	}
	return nil
}

// lintFunctionPorts returns an error message for each edge that could never get a record from a function.
func (p *Plan) lintFunctionPorts(name string) (messages []string) {
	if p.role(name).Function == nil {
		return nil
	}
	for _, e := range p.index.Out(name) {
		if e.Port != "" && IsResultEdge(e) && !p.isResultPort(e) {
			messages = append(messages, fmt.Sprintf("is a function, which cannot send to the port %s: add a role with route after it", e.Port))
		}
	}
	return messages
}

// lintBatch returns an error message if a role has the key "batch", but could not receive several lines per call.
func (p *Plan) lintBatch(name string) []string {
	r := p.role(name)
	reject := func(format string, args ...any) []string {
		return []string{"has batch, but " + fmt.Sprintf(format, args...)}
	}
	switch {
	case r.Batch == nil:
	case r.HTTP == nil && r.Mode != topology.KindLine && r.Mode != topology.KindFrame:
		return reject("only a long-running program gets batches: set mode: line or mode: frame")
	case r.Order:
		return reject("an ordered role gets one record at a time: move order to the next role")
	case r.Merge != nil:
		return reject("the parts of a merge are not lines: merge in a role before it")
	case r.Attempts == 1:
		return reject("the lines of a failed batch are sent again: allow at least 2 attempts")
	case r.HTTP == nil && r.Capacity > 0 && r.Capacity < r.Batch.Lines:
		return reject("its capacity of %d records cannot fill %d lines: remove capacity", r.Capacity, r.Batch.Lines)
	case r.HTTP == nil:
	case strings.Contains(string(r.HTTP.URL), "{json:"):
		return reject("a URL with fields needs a request for each line: remove batch")
	case strings.EqualFold(r.HTTP.Method, "GET"), strings.EqualFold(r.HTTP.Method, "HEAD"):
		return reject("%s sends no body: use POST", r.HTTP.Method)
	case p.wholeFileTapOf(name) != "":
		return reject("it gets whole files from role %s: remove batch", p.wholeFileTapOf(name))
	}
	return nil
}

// lintCapacity warns if a role cannot work on as many records as its key "capacity" asks for.
func (r *roleInfo) lintCapacity() []string {
	warn := func(reason string) []string {
		return []string{fmt.Sprintf("has capacity: %d, but %s", r.Capacity, reason)}
	}
	const remedy = ": set procs instead"
	switch {
	case r.Capacity <= 1 || r.kind != KindProgram && r.kind != KindEndpoint:
	case r.Order:
		return warn("an ordered role handles one record at a time: move order to the next role")
	case r.kind != KindProgram || r.Capacity <= r.Procs*max(r.Threads, 1):
	case r.NonIdempotent() && r.Threads > 1:
		return warn("with idempotent: false, each thread has one record at a time: set threads instead")
	case r.NonIdempotent():
		return warn("with idempotent: false, each process has one record at a time" + remedy)
	// Without procs, the capacity may be meant to limit a node with more cores.
	case r.Procs > 0 && r.Mode != topology.KindLine && r.Mode != topology.KindFrame:
		return warn("in mode: each, a process has one record" + remedy)
	}
	return nil
}

// lintMergeAndOrder returns the errors that would keep a merge or an ordered role from collecting its input.
func (p *Plan) lintMergeAndOrder(name string) (messages []string) {
	r := p.role(name)
	// An edge that routes each line separately splits a block. blockSplittingEdge has such an edge if one lies between this
	// role and a merge or an ordered role. r.Records is the role's framing.
	if e := p.blockSplittingEdge[name]; e != nil && r.Records == Blocks {
		messages = append(messages, fmt.Sprintf("emits blocks, which the key of %s splits before a merge or an order: set records: line", e))
	}
	if r.sinkTraits.Upserts && r.Nodes > 1 {
		messages = append(messages, fmt.Sprintf("has upsert and %d nodes, but the later line can win only where one node writes in order: set nodes: 1",
			r.Nodes))
	} else if r.Order && r.Nodes > 1 && r.kind != KindOperator { // KindOperator is a stateful step, whose further nodes only hold its replica or stand by.
		messages = append(messages, fmt.Sprintf("has order: source and %d nodes, and each would have a part of the order: set nodes: 1", r.Nodes))
	}
	return messages
}

// lintDocuments returns an error message if a role expects one JSON document per record, but receives blocks. A
// function can take them, except within a fork: the merge needs to know what has changed in each document.
func (p *Plan) lintDocuments(role string) (messages []string) {
	r := p.role(role)
	isMerge := func(other *roleInfo) bool { return other.Merge != nil }
	if r.Document != nil && (r.Function == nil || p.anyRole(p.index.Downstream(p.isRecordSource, role), isMerge)) {
		if from := p.blockSourceOf(role); from != "" {
			messages = append(messages, "gets documents, and role "+from+" emits blocks of many lines: set records: line there")
		}
	}
	return messages
}

// lintDedupe warns if the result of a dedupe depends on timing, or if its state grows without bound.
func (p *Plan) lintDedupe(name string) (messages []string) {
	r := p.role(name)
	if !r.stepTraits.DropsRepeats { // the role is not a dedupe step
		return nil
	}
	// A dedupe stores a value, its dedupe key, for each distinct line. Expires is set if the input is unbounded, so that
	// these keys would have to expire. Forgets is set if the dedupe is configured to expire them.
	if r.Expires && !r.stepTraits.Forgets {
		messages = append(messages, "keeps each key on disk forever, and its input never ends: set within and time")
	}
	const timingWarning = "so timing decides which of their lines with one key is the first"
	// Find where the role's records originate: the nearest taps and whole-input roles upstream.
	sources := slices.Sorted(maps.Keys(p.index.Upstream(p.isRecordSource, name)))
	sources = slices.DeleteFunc(sources, func(from string) bool { return !p.isRecordSource(from) })
	switch {
	case len(sources) > 1:
		messages = append(messages, fmt.Sprintf("gets lines from roles %s and %s, %s: if these lines differ, choose one with min_by in an aggregate",
			sources[0], sources[1], timingWarning))
	// There is a single source, but several nodes read its partitions concurrently.
	case len(sources) == 1 && p.file.PartitionsInput(sources[0]) && p.Kind(sources[0]) != KindOperator:
		messages = append(messages, fmt.Sprintf("gets the parts of role %s concurrently, %s: if these lines differ, choose one with min_by in an aggregate",
			sources[0], timingWarning))
	}
	return messages
}
