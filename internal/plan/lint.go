package plan

// What is valid in a file and works badly.

import (
	"fmt"
	"slices"
	"strings"

	"weir/internal/base/shellcmd"
	"weir/internal/configkey"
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
	configkey.Pos // of the role's name; the zero value where there is no text
	Severity      Severity
	Role          string
	Text          string // one sentence, which names the role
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
func (p *Plan) Lint() (ps []Problem) {
	for _, odd := range p.file.Warnings() {
		ps = append(ps, Problem{Pos: odd.Pos, Severity: SeverityWarning, Text: odd.Text})
	}
	writers := make(map[string]string) // path of a sink -> role
	stdin := ""
	for _, name := range p.names {
		r := p.of(name)
		add := func(s Severity, format string, args ...any) {
			ps = append(ps, Problem{p.file.Position(name), s, p.file.DeclaredName(name), p.asWritten("role " + name + " " + fmt.Sprintf(format, args...))})
		}
		t, s := r.tap, r.sink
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
		case s.Clash != "" && !r.Order: // lintGather allows such a role only one node.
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
		for _, text := range slices.Concat(p.lintWhole(name), p.lintFiles(name), p.lintGather(name), p.lintDocuments(name), p.lintSpeculate(name),
			p.lintMeta(name), p.lintWindow(name), p.lintBatch(name), p.lintRejoin(name)) {
			add(SeverityError, "%s", text)
		}
		for _, text := range slices.Concat(p.lintAcross(name), r.lint(), p.lintInput(name), p.lintDedupe(name), r.lintIdle(), p.lintBypass(name),
			r.lintURL(), p.lintPattern(name), p.lintGuess(name)) {
			add(SeverityWarning, "%s", text)
		}
	}
	for _, name := range p.names {
		if t := p.of(name).tap; writers[t.File] != "" {
			ps = append(ps, Problem{p.file.Position(name), SeverityError, name,
				fmt.Sprintf("role %s reads the file that role %s writes: give each its own", name, writers[t.File])})
		}
	}
	slices.SortStableFunc(ps, func(a, b Problem) int { return strings.Compare(a.Role, b.Role) })
	return ps
}

// lintWhole returns what cannot work with a role that needs its whole input.
func (p *Plan) lintWhole(name string) (texts []string) {
	r, waits := p.of(name), "runs its program"
	if r.kind != KindWhole && r.kind != KindTotal {
		return nil
	}
	if r.kind == KindTotal {
		waits = "gives its rows"
	}
	for _, e := range p.index.In(name) {
		if _, keyed := p.index.Key(e); r.Nodes > 1 && !keyed {
			texts = append(texts, fmt.Sprintf("has %d nodes, and the program of each would get a part of the lines: "+
				"set nodes: 1, or give the edge %s a key", r.Nodes, e))
		}
	}
	if from := p.endlessAbove(name); from != "" && r.Every == 0 {
		texts = append(texts, fmt.Sprintf("%s when all lines are there, and role %s never ends: set every: 1m, for example", waits, from))
	}
	return texts
}

// lintAcross returns a warning for each program that does not treat each line alone, where it gets only some of the lines.
func (p *Plan) lintAcross(name string) (texts []string) {
	r := p.of(name)
	if p := r.sink.Program; p.IsSet() {
		if file := shellcmd.OverwrittenFile(p.Exec, p.Sh); file != "" {
			return []string{fmt.Sprintf("overwrites %s for each batch of lines, so only the last batch stays: append, as >> and "+
				"tee -a do, or write sink: {file: %s}", file, file)}
		}
		for _, c := range shellcmd.Commands(p.Exec, p.Sh) {
			if c.Across && !c.Doubt && c.Name != "dd" { // It appends, or it would have overwritten.
				return []string{fmt.Sprintf("runs %s for each batch of lines, not for all of them (%s): move it to a role of "+
					"mode: whole upstream", c.Name, c.Why)}
			}
		}
		return nil
	}
	if p.onlyFiles(name) || r.Mode == topology.KindWhole {
		return nil
	}
	for _, c := range shellcmd.Commands(r.Exec, r.Sh) {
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
		case p.file.AsWritten(name).Mode == "" && p.blocksFrom(name) != "":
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
func (r *role) lint() []string {
	var texts []string
	stays := r.Mode == topology.KindLine || r.Mode == topology.KindFrame
	if !strings.Contains(r.Sh, "\n") && shellcmd.HasUnclosedQuote(r.Sh) {
		texts = append(texts, "has an sh that ends within quotes: in YAML a # behind a space begins a comment, so write the text below sh: |")
	}
	if !stays {
		return texts
	}
	cs := shellcmd.Commands(r.Exec, r.Sh)
	var dropping []string
	for _, c := range cs {
		if len(c.OK) > 0 && !slices.Contains(dropping, c.Name) {
			dropping = append(dropping, c.Name)
		}
	}
	if r.Mode == topology.KindLine && shellcmd.HasJQThatMaySkipLines(cs) {
		texts = append(texts, "runs jq, which answers nothing to a line that its filter fails on or leaves out: write try (FILTER) "+
			"catch null with no select or empty in it, or use mode: each")
	}
	for _, name := range dropping {
		texts = append(texts, fmt.Sprintf("runs %s, which drops lines: a program of mode: %s answers each, so it needs mode: each", name, r.Mode))
	}
	if fix := shellcmd.UnbufferedHint(r.Exec, r.Sh); fix != "" && len(dropping) == 0 {
		texts = append(texts, fmt.Sprintf("runs a program that holds its answers back: mode: %s needs %s", r.Mode, fix))
	}
	return texts
}

// afterwards is what to do with a program that needs all lines at once.
const afterwards = "mode: whole runs it once, over all of them"

// lintInput returns what may surprise about the records that reach a role, or that a tap reads.
func (p *Plan) lintInput(name string) (texts []string) {
	say := func(format string, args ...any) { texts = append(texts, fmt.Sprintf(format, args...)) }
	r := p.of(name)
	for _, e := range p.index.In(name) {
		if _, keyed := p.index.Key(e); keyed && r.gathers() == "" && r.Mode == topology.KindEach && p.of(e.From).Records == Blocks {
			say("starts its program for each of up to 256 parts of a block, since the edge %s has a key: mode: line starts it once", e)
		}
	}
	blame := func(applies bool, question string, is func(from string, t *role) bool, format string) {
		if !applies {
			return
		}
		if tap := p.sourceAbove(name, question, func(from string) bool { return p.of(from).Tap != nil && is(from, p.of(from)) }); tap != "" {
			say(format, tap)
		}
	}
	rejoined := func(from string) bool { return p.cutsFor[from] != rejoin{} }
	byChoice := r.Rate > 0 || r.Remember != nil // Such a role gets single lines in any case.
	if from := p.cutterAbove(name); from != "" && r.Mode == topology.KindEach && !byChoice {
		say("starts a process for each line, since %s, and that limits it to about 200 lines a second: use mode: line with a program that "+
			"prints one line for each input line", p.cutsFor[from])
	}
	blame(r.Mode == topology.KindEach && r.Remember == nil, "followed", func(from string, t *role) bool {
		return t.tap.Follows && t.Records == Lines && p.gatheredLines(from) == "" && !rejoined(from)
	}, "starts a process for each line, which limits it to about 200 lines a second: set records: block on role %s, which may "+
		"repeat lines after a fault, or use mode: line with a program that prints one line for each input line")
	for _, e := range p.index.In(name) {
		t := p.of(e.From)
		if (t.tap.Stdin || t.tap.Program.IsSet()) && t.Records == Lines && t.AnyRecords && r.Mode == topology.KindEach && !byChoice && !rejoined(e.From) {
			say("starts a process for each line, which limits it to about 200 lines a second: set records: block on role %s, if all "+
				"roles that it feeds accept many lines at once", e.From)
		}
	}
	blame(r.Mode == topology.KindEach && r.Remember == nil, "merged", func(from string, t *role) bool {
		return t.Records == Lines && p.file.AsWritten(from).Records == "" && t.tap.Jobs == nil && p.feedsMerge[from]
	}, "starts a process for each line, since the lines of role %s are merged, which limits it to about 200 lines a second: use "+
		"mode: line with a program that prints one line for each input line")
	blame(r.posts(), "posted", func(from string, t *role) bool { return t.Records == Blocks && p.file.AsWritten(from).Records == "" },
		"posts blocks of many lines, as role %s cuts them: set records: line there for a request a line, or records: block if that is meant")
	if warning := r.sink.Warning; warning != "" {
		texts = append(texts, warning)
	}
	for _, tap := range p.topicLoops(name, false) {
		say("may write a topic that role %s reads, so that its output comes back as input: write another topic, unless that is meant", tap)
	}
	if r.sink.RecordName != "" {
		if tap := p.sameNames(name); tap != "" {
			say("names files without their directory, and role %s reads several: files of one name replace each other, so add {dir}", tap)
		}
	}
	if r.Tap == nil {
		return texts
	}
	texts = append(texts, p.comparedStrings(name)...)
	for _, path := range append(r.patterns(), r.tap.File) {
		if !r.Tap.CSV && r.Records != Files && strings.HasSuffix(strings.TrimSuffix(strings.TrimSuffix(path, ".gz"), ".zst"), ".csv") {
			say("cuts a CSV by lines, its header and fields of several lines too: write csv: true beside the path")
			break
		}
	}
	for _, sink := range p.sinksMatched(r.tap.Globs) {
		say("has a glob that matches the file of role %s, so that a run reads the result of the last one: write that to another directory", sink)
	}
	return texts
}
