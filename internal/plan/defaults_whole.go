package plan

// This file has the defaults by which a program sees what it would see in a shell pipe: all lines, and in their order.

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"weir/internal/base/shellcmd"
	"weir/internal/pipefile"
	"weir/topology"
)

// recordVariablePattern matches the variables that only a program in mode: each has.
var recordVariablePattern = regexp.MustCompile(`\bWEIR_(HEADER_|ATTEMPT\b)`)

// defaultWholeMode runs a known tool that needs all lines once. A program that gets blocks must accept any number of lines, so
// that is safe for any script around the tool. With single lines, a script may read just one, so only filters may precede the tool.
func (p *Plan) defaultWholeMode(name string) []pipefile.Default {
	r := p.role(name)
	if r.Mode != "" || r.Function != nil {
		return nil
	}
	commands := shellcmd.Commands(r.Exec, r.Sh)
	tool := slices.IndexFunc(commands, shellcmd.Command.NeedsAllLines)
	if tool < 0 || p.worksOnSingleItems(name) {
		return nil
	}
	isScript := shellcmd.HasSubstitution(r.Exec, r.Sh) ||
		slices.ContainsFunc(commands[:tool], func(c shellcmd.Command) bool { return c.Scope != shellcmd.PerLine && !c.Across })
	if isScript && !slices.Equal(p.withDefaultFramings().InputFramings(name), []string{Blocks}) {
		return nil
	}
	return []pipefile.Default{{Role: name, Key: "mode", Value: string(topology.KindWhole), Reason: commands[tool].Why}}
}

// worksOnSingleItems reports whether the records of a role are files or documents, or its keys describe a call for each line.
func (p *Plan) worksOnSingleItems(name string) bool {
	r := p.role(name)
	isEndpoint := func(other *roleInfo) bool { return other.HTTP != nil }
	getsDocuments := r.Document != nil || r.Body != "" || p.isBetweenForkAndMerge(name) ||
		p.anyRole(p.index.Upstream(p.isRecordSource, name), isEndpoint) ||
		p.findUpstreamTap(name, "jobs", func(tap string) bool { return p.role(tap).tapTraits.Jobs != nil }) != ""
	callsForEachLine := r.Rate > 0 || r.Remember != nil || r.NonIdempotent() ||
		recordVariablePattern.MatchString(r.Sh+" "+strings.Join(r.Exec, " "))
	return p.getsOnlyWholeFiles(name) || r.OutputFiles || getsDocuments || callsForEachLine
}

// isBetweenForkAndMerge reports whether some record reaches a merge both through a role and past it.
func (p *Plan) isBetweenForkAndMerge(name string) bool {
	upstream := p.Upstream(name)
	for merge := range p.Downstream(name) {
		if p.role(merge).Merge == nil {
			continue
		}
		for role := range p.index.Upstream(func(role string) bool { return role == name }, merge) {
			if upstream[role] {
				return true
			}
		}
	}
	return false
}

// withDefaultFramings returns the plan that an unresolved file would have without any further default.
func (p *Plan) withDefaultFramings() *Plan {
	f := p.file.Clone()
	f.FillDefaults()
	framed := buildPlan(f, RunMode{})
	framed.setDefaultFramings()
	return framed
}

// defaultWholeOrder gives a program in mode: whole its lines in the order of their source. There is no such order for a part of
// the lines, as with several nodes, a key or `send: split`.
func (p *Plan) defaultWholeOrder(name string) []pipefile.Default {
	r := p.role(name)
	if r.Mode != topology.KindWhole || !r.runsProgram() || p.file.HasKey(name, "order") || r.Nodes > 1 || p.hasKeyedInput(name) {
		return nil
	}
	splits := func(other *roleInfo) bool { return other.Send == topology.SendSplit }
	if shellcmd.IgnoresOrder(r.Exec, r.Sh) || p.anyRole(p.index.Upstream(p.isRecordSource, name), splits) {
		return nil
	}
	return []pipefile.Default{{Role: name, Key: "order", Value: "source", Reason: "its program reads all lines, and does not sort them first"}}
}

// wholeModeHint returns what an error of a role must add if the user has not written its mode: whole, or else "".
func (p *Plan) wholeModeHint(name string) string {
	for _, d := range p.file.Defaults() {
		if d.Role == name && d.Key == "mode" {
			return " (it has mode: whole, since " + d.Reason + "; mode: each runs it for each record)"
		}
	}
	return ""
}

// CheckDefaultModes returns an error if a role cannot have the mode: whole that it gets by default. A node does not lint its
// file, and such a role would never have any output, or a wrong one.
func (p *Plan) CheckDefaultModes() error {
	for _, name := range p.names {
		if problems, hint := p.lintWholeInput(name), p.wholeModeHint(name); len(problems) > 0 && hint != "" {
			return fmt.Errorf("role %s %s%s", name, problems[0], hint)
		}
	}
	return nil
}
