package spec

// What is valid in a file and works badly. Pure.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/base/shell"
	"weir/topology"
)

// Severity says whether a pipeline may run in spite of a Problem.
type Severity string

// The severities.
const (
	SeverityError   Severity = "error"   // it must not run
	SeverityWarning Severity = "warning" // it may surprise
)

// Problem is something in a File that is valid and works badly.
type Problem struct {
	Pos      // of the role's name; the zero value where there is no text
	Severity Severity
	Role     string
	Text     string // one sentence, which names the role
}

func (p Problem) String() string {
	text := p.Text
	if p.Severity != SeverityError {
		text = string(p.Severity) + ": " + text
	}
	if p.File == "" {
		return text
	}
	return p.Pos.String() + ": " + text
}

// Lint returns the problems, sorted by role.
func (f *File) Lint() []Problem { return f.flow().lint() }

func (f *flow) lint() []Problem {
	ps := slices.Clone(f.odd)
	writers := make(map[string]string) // path of a sink -> role
	stdin := ""
	for _, name := range slices.Sorted(maps.Keys(f.Roles)) {
		r := f.Roles[name]
		add := func(s Severity, format string, args ...any) {
			ps = append(ps, Problem{f.places[name], s, f.writtenName(name), f.asWritten("role " + name + " " + fmt.Sprintf(format, args...))})
		}
		t, s := r.tap(), r.sink()
		switch {
		case r.Nodes < 2:
		case t.Unserved:
			add(SeverityError, "is a tap that weir put feeds: no node serves it, so leave nodes out")
		case t.Sharable && !r.Shared:
			add(SeverityError, "is a tap with %d nodes, and each would read everything: set nodes: 1, or shared: true", r.Nodes)
		case t.Listens:
			add(SeverityError, "is a tap with %d nodes that would listen on one port: set nodes: 1", r.Nodes)
		case r.Tap != nil && !r.Shared:
			add(SeverityError, "is a tap with %d nodes, and each would read everything: set nodes: 1", r.Nodes)
		case s.Clash != "":
			add(SeverityError, "has %d nodes that would write %s, or set nodes: 1", r.Nodes, s.Clash)
		}
		if t.Stdin {
			if stdin != "" {
				add(SeverityError, "reads stdin, and so does role %s: only one can", stdin)
			}
			stdin = name
		}
		if s.File != "" {
			if other := writers[s.File]; other != "" {
				add(SeverityError, "writes the file of role %s: give each its own", other)
			}
			writers[s.File] = name
		}
		for _, text := range slices.Concat(f.lintWhole(name), f.lintFiles(name), f.lintGather(name), f.lintDocuments(name), f.lintSpeculate(name),
			f.lintMeta(name), f.lintWindow(name), f.lintBatch(name)) {
			add(SeverityError, "%s", text)
		}
		for _, text := range slices.Concat(f.lintAcross(name), r.lint(), f.lintInput(name), f.lintDedupe(name), r.lintIdle()) {
			add(SeverityWarning, "%s", text)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(f.Roles)) {
		if t := f.Roles[name].tap(); writers[t.File] != "" {
			ps = append(ps, Problem{f.places[name], SeverityError, name,
				fmt.Sprintf("role %s reads the file that role %s writes: give each its own", name, writers[t.File])})
		}
	}
	slices.SortStableFunc(ps, func(a, b Problem) int { return strings.Compare(a.Role, b.Role) })
	return ps
}

// lintWhole returns what cannot work with a role that needs its whole input.
func (f *flow) lintWhole(name string) (texts []string) {
	r, waits := f.Roles[name], "runs its program"
	if r.Mode != topology.KindWhole || r.Stateful() {
		return nil
	}
	if r.IsTotal() {
		waits = "gives its rows"
	}
	for _, e := range f.index.In(name) {
		if _, keyed := f.index.Key(e); r.Nodes > 1 && !keyed {
			texts = append(texts, fmt.Sprintf("has %d nodes, and the program of each would get a part of the lines: "+
				"set nodes: 1, or give the edge %s a key", r.Nodes, e))
		}
	}
	if from := f.tap(name, "endless", func(tap string) bool { return f.Roles[tap].tap().Endless }); from != "" && r.Every == 0 {
		texts = append(texts, fmt.Sprintf("%s when all lines are there, and role %s never ends: set every: 1m, for example", waits, from))
	}
	return texts
}

// lintAcross returns a warning for each program that does not treat each line alone, where it gets only some of the lines.
func (f *flow) lintAcross(name string) (texts []string) {
	r := f.Roles[name]
	if p := r.sink().Program; p.IsSet() {
		if file := shell.Overwritten(p.Exec, p.Sh); file != "" {
			return []string{fmt.Sprintf("overwrites %s for each batch of lines, so only the last batch stays: append, as >> and "+
				"tee -a do, or write sink: {file: %s}", file, file)}
		}
		for _, c := range shell.Commands(p.Exec, p.Sh) {
			if c.Across && !c.Doubt && c.Name != "dd" { // It appends, or it would have overwritten.
				return []string{fmt.Sprintf("runs %s for each batch of lines, not for all of them (%s): move it to a role of "+
					"mode: whole upstream", c.Name, c.Why)}
			}
		}
		return nil
	}
	if f.onlyFiles(name) || r.Mode == topology.KindWhole {
		return nil
	}
	for _, c := range shell.Commands(r.Exec, r.Sh) {
		text, why := "", " ("+c.Why+")"
		if c.Always {
			why = ""
		}
		switch {
		case !c.Across:
		case r.Mode == topology.KindLine || r.Mode == topology.KindFrame:
			if !c.Doubt && (c.Always || r.Procs != 1 || r.Nodes > 1) { // One process that stays sees all lines.
				text = fmt.Sprintf("runs %s, which in mode: %s must answer each line alone, and does not%s: %s", c.Name, r.Mode, why, afterwards)
			}
		case !c.Doubt:
			text = fmt.Sprintf("runs %s, which sees one block of lines at a time, not all of them%s: %s", c.Name, why, afterwards)
		case f.written[name].Mode == "" && f.blocksFrom(name) != "":
			text = fmt.Sprintf("runs %s, which sees one block of lines at a time and may need all of them%s: %s, and mode: each "+
				"says that blocks are meant", c.Name, why, afterwards)
		}
		if text != "" && !slices.Contains(texts, text) {
			texts = append(texts, text)
		}
	}
	return texts
}

// lint returns what else may surprise about a role's program.
func (r Role) lint() []string {
	var texts []string
	stays := r.Mode == topology.KindLine || r.Mode == topology.KindFrame
	if !strings.Contains(r.Sh, "\n") && shell.EndsInQuotes(r.Sh) {
		texts = append(texts, "has an sh that ends within quotes: in YAML a # behind a space begins a comment, so write the text below sh: |")
	}
	if !stays {
		return texts
	}
	cs := shell.Commands(r.Exec, r.Sh)
	var dropping []string
	for _, c := range cs {
		if len(c.OK) > 0 && !slices.Contains(dropping, c.Name) {
			dropping = append(dropping, c.Name)
		}
	}
	if r.Mode == topology.KindLine && shell.SilentJQ(cs) {
		texts = append(texts, "runs jq, which answers nothing to a line that its filter fails on or leaves out: write try (FILTER) "+
			"catch null, or use mode: each")
	}
	for _, name := range dropping {
		texts = append(texts, fmt.Sprintf("runs %s, which drops lines: a program of mode: %s answers each, so it needs mode: each", name, r.Mode))
	}
	if fix := Unbuffered(r.Exec, r.Sh); fix != "" && len(dropping) == 0 {
		texts = append(texts, fmt.Sprintf("runs a program that holds its answers back: mode: %s needs %s", r.Mode, fix))
	}
	return texts
}

// afterwards is what to do with a program that needs all lines at once.
const afterwards = "mode: whole runs it once, over all of them"

// lintInput returns what may surprise about the records that reach a role, or that a tap reads.
func (f *flow) lintInput(name string) (texts []string) {
	say := func(format string, args ...any) { texts = append(texts, fmt.Sprintf(format, args...)) }
	r := f.Roles[name]
	for _, e := range f.index.In(name) {
		if _, keyed := f.index.Key(e); keyed && r.gathers() == "" && r.Mode == topology.KindEach && f.Roles[e.From].Records == "block" {
			say("starts its program for each of up to 256 parts of a block, since the edge %s has a key: mode: line starts it once", e)
		}
	}
	blame := func(applies bool, question string, is func(from string, t Role) bool, format string) {
		if !applies {
			return
		}
		if tap := f.begin(name, question, func(from string) bool { return f.Roles[from].Tap != nil && is(from, f.Roles[from]) }); tap != "" {
			say(format, tap)
		}
	}
	blame(r.Mode == topology.KindEach, "followed", func(from string, t Role) bool {
		return t.tap().Follows && t.Records == "line" && !f.needsLines(from)
	}, "starts a process for each line, which limits it to about 200 lines a second: set records: block on role %s, which may "+
		"repeat lines after a fault, or use mode: line with a program that prints one line for each input line")
	for _, e := range f.index.In(name) {
		t := f.Roles[e.From]
		if (t.tap().Stdin || t.tap().Program.IsSet()) && t.Records == "line" && t.AnyRecords && r.Mode == topology.KindEach && r.Rate == 0 {
			say("starts its program anew for each line of role %s, some 200 a second: set records: block there, if all roles that "+
				"read it take many lines at once", e.From)
		}
	}
	blame(r.Mode == topology.KindEach, "merged", func(from string, t Role) bool {
		return t.Records == "line" && f.written[from].Records == "" && t.tap().Jobs == nil && f.feedsMerge[from]
	}, "starts its program anew for each line, some 200 a second, as what role %s reads is merged: mode: line does 20,000, with a "+
		"program that answers each line by one")
	blame(r.posts(), "posted", func(from string, t Role) bool { return t.Records == "block" && f.written[from].Records == "" },
		"posts blocks of many lines, as role %s cuts them: set records: line there for a request a line, or records: block if that is meant")
	if warning := r.sink().Warning; warning != "" {
		texts = append(texts, warning)
	}
	for _, tap := range f.topicLoops(name, false) {
		say("may write a topic that role %s reads, so that its output comes back as input: write another topic, unless that is meant", tap)
	}
	if r.sink().RecordName != "" {
		if tap := f.sameNames(name); tap != "" {
			say("names files without their directory, and role %s reads several: files of one name replace each other, so add {dir}", tap)
		}
	}
	if r.Tap == nil {
		return texts
	}
	texts = append(texts, f.comparedStrings(name)...)
	for _, path := range append(r.patterns(), r.tap().File) {
		if !r.Tap.CSV && r.Records != "file" && strings.HasSuffix(strings.TrimSuffix(strings.TrimSuffix(path, ".gz"), ".zst"), ".csv") {
			say("cuts a CSV by lines, its header and fields of several lines too: write csv: true beside the path")
			break
		}
	}
	for _, sink := range f.sinksMatched(r.tap().Globs) {
		say("has a glob that matches the file of role %s, so that a run reads the result of the last one: write that to another directory", sink)
	}
	return texts
}

// Place is where the file names a role; the zero value where there is no text.
func (f *File) Place(role string) Pos { return f.places[role] }
