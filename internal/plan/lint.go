package plan

// Lint finds configurations that are valid, but would fail at run time or surprise the user. Each lintXxx method checks
// one role, and returns messages that complete the sentence "role NAME ...". A block is a record of many lines.
//
// Many checks depend on the mode of a role's program. In mode: each, a new process starts for each record. In mode: line
// and mode: frame, a long-running process responds to one line or one record at a time. In mode: whole, the program
// runs once over all input.

import (
	"fmt"
	"slices"
	"strings"

	"weir/internal/base/fileformat"
	"weir/internal/base/glob"
	"weir/internal/base/shellcmd"
	"weir/internal/configkey"
	"weir/topology"
)

// Severity indicates whether a pipeline may run despite a Problem.
type Severity string

// The severities.
const (
	SeverityError   Severity = "error"   // The pipeline must not run.
	SeverityWarning Severity = "warning" // The pipeline may run, but may not do what the user expects.
)

// A Problem is a lint finding: something in a pipeline file that is valid but works badly.
type Problem struct {
	configkey.Pos // position of the role's name; zero if the file was built in Go
	Severity      Severity
	Role          string
	Text          string // one sentence that names the role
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

// Lint checks all roles, and returns the problems sorted by role.
func (p *Plan) Lint() (problems []Problem) {
	for _, warning := range p.file.Warnings() {
		problems = append(problems, Problem{Pos: warning.Pos, Severity: SeverityWarning, Text: warning.Text})
	}
	writers := make(map[string]string) // the role that writes each file path
	stdinTap := ""
	for _, name := range p.names {
		r := p.role(name)
		add := func(severity Severity, format string, args ...any) {
			problems = append(problems, Problem{p.file.Position(name), severity, p.file.DeclaredName(name),
				p.withDeclaredNames("role " + name + " " + fmt.Sprintf(format, args...))}) // Use the names from the user's file, where the plan has generated others.
		}
		tap, sink := r.tapTraits, r.sinkTraits
		switch {
		case r.Nodes < 2:
		case tap.Unserved: // The tap's records come from weir put, and not from a node.
			add(SeverityError, "is a tap that weir put feeds: no node serves it, so remove nodes")
		case tap.Sharable && !r.Shared: // Several nodes could divide the input, but the user has not asked for that.
			add(SeverityError, "is a tap with %d nodes, and each would read everything: set nodes: 1, or shared: true", r.Nodes)
		case tap.Listens:
			add(SeverityError, "is a tap with %d nodes that would listen on one port: set nodes: 1", r.Nodes)
		case r.Tap != nil && !r.Shared:
			add(SeverityError, "is a tap with %d nodes, and each would read everything: set nodes: 1", r.Nodes)
		// Clash names what several nodes of the sink would conflict on. lintMergeAndOrder reports an ordered role with several
		// nodes.
		case sink.Clash != "" && !r.Order:
			add(SeverityError, "has %d nodes that would write %s, or set nodes: 1", r.Nodes, sink.Clash)
		}
		if tap.Stdin {
			if stdinTap != "" {
				add(SeverityError, "reads stdin, and so does role %s: only one can", stdinTap)
			}
			stdinTap = name
		}
		if sink.File != "" {
			if other := writers[sink.File]; other != "" {
				add(SeverityError, "writes the file of role %s: use a separate one for each", other)
			}
			writers[sink.File] = name
		}
		for _, text := range slices.Concat(p.lintWholeInput(name), p.lintFiles(name), p.lintMergeAndOrder(name), p.lintDocuments(name), p.lintSpeculate(name),
			p.lintMeta(name), p.lintWindow(name), p.lintBatch(name), p.lintRejoin(name), p.lintIdempotent(name), p.lintFunctionPorts(name),
			p.lintInputTypes(name), p.lintTableFunction(name), p.lintPerInput(name), p.lintChangedKey(name), r.lintOverwritingSink(),
			p.lintSinkFormat(name), p.lintTypesThroughProgram(name)) {
			add(SeverityError, "%s%s", text, p.wholeModeHint(name))
		}
		for _, text := range slices.Concat(p.lintCrossLineCommands(name), r.lintProgram(), p.lintInput(name),
			p.lintDedupe(name), r.lintIdleTimeout(), p.lintStateBypass(name), p.lintHeaderCase(name),
			r.lintFileVariables(), r.lintURL(), p.lintWildcardInPath(name), p.lintInferredColumns(name), r.lintCapacity(),
			p.lintPerInputNeighbors(name)) {
			add(SeverityWarning, "%s", text)
		}
	}
	for _, name := range p.names {
		if t := p.role(name).tapTraits; writers[t.File] != "" {
			problems = append(problems, Problem{p.file.Position(name), SeverityError, name,
				fmt.Sprintf("role %s reads the file that role %s writes: use a separate one for each", name, writers[t.File])})
		}
	}
	slices.SortStableFunc(problems, func(a, b Problem) int { return strings.Compare(a.Role, b.Role) })
	return problems
}

// lintWholeInput returns the errors of a role that needs its entire input before it can emit a result.
func (p *Plan) lintWholeInput(name string) (messages []string) {
	r, action := p.role(name), "runs its program"
	// Only two kinds need their entire input. An aggregate is planned as two roles, of which KindTotal adds up the partial
	// results of the other.
	if r.kind != KindWhole && r.kind != KindTotal {
		return nil
	}
	if r.kind == KindTotal {
		action = "emits its rows"
	}
	for _, e := range p.index.In(name) {
		if _, keyed := p.index.Key(e); r.Nodes > 1 && !keyed {
			messages = append(messages, fmt.Sprintf("has %d nodes, and the program of each would get a part of the lines: "+
				"set nodes: 1, or give the edge %s a key", r.Nodes, e))
		}
	}
	if from := p.unboundedTapOf(name); from != "" && r.Every == 0 {
		messages = append(messages, fmt.Sprintf("%s when its input ends, but role %s never ends: set every: 1m, for example", action, from))
	}
	return messages
}

// lintOverwritingSink rejects a sink whose program would keep only the last batch of its lines.
func (r *roleInfo) lintOverwritingSink() []string {
	program := r.sinkTraits.Program
	if file := shellcmd.OverwrittenFile(program.Exec, program.Sh); file != "" {
		return []string{fmt.Sprintf("overwrites %s for each batch of lines, so only the last batch stays: append, as >> and "+
			"tee -a do, or write sink: {file: %s}", file, file)}
	}
	return nil
}

// lintCrossLineCommands warns about each command, such as sort or wc, whose output depends on several lines, if the
// role gives it only some of the lines at a time.
func (p *Plan) lintCrossLineCommands(name string) (messages []string) {
	r := p.role(name)
	if program := r.sinkTraits.Program; program.IsSet() {
		if r.lintOverwritingSink() != nil {
			return nil
		}
		for _, c := range shellcmd.Commands(program.Exec, program.Sh) {
			// dd is exempt, because it appends here: one that overwrites its file is an error.
			if c.NeedsAllLines() && c.Name != "dd" {
				return []string{fmt.Sprintf("runs %s for each batch of lines, not for all of them (%s): move it to a role of "+
					"mode: whole upstream", c.Name, c.Why)}
			}
		}
		return nil
	}
	if p.getsOnlyWholeFiles(name) || r.Mode == topology.KindWhole || r.OutputFiles || r.Function != nil {
		return nil
	}
	for _, c := range shellcmd.Commands(r.Exec, r.Sh) {
		text, reason := "", " ("+c.Why+")"
		if c.Always { // The tool needs all lines whatever its flags are, so no reason is necessary.
			reason = ""
		}
		switch {
		case !c.Across:
		case r.Mode == topology.KindLine || r.Mode == topology.KindFrame:
			if !c.Doubt && (c.Always || r.Procs != 1 || r.Nodes > 1) { // A single long-running process sees all lines.
				text = fmt.Sprintf("runs %s, which in mode: %s must respond to each line separately, but does not%s: %s", c.Name, r.Mode, reason, wholeModeRemedy)
			}
		// defaultWholeMode has left the role alone, since the tool is in doubt, or the role may be meant for single records.
		case p.file.AsWritten(name).Mode == "" && (!c.Doubt || p.blockSourceOf(name) != ""):
			text = fmt.Sprintf("runs %s, which sees one block of lines at a time and may need all of them%s: %s, and mode: each "+
				"confirms that blocks are intended", c.Name, reason, wholeModeRemedy)
		}
		if text != "" && !slices.Contains(messages, text) {
			messages = append(messages, text)
		}
	}
	return messages
}

// lintProgram returns the remaining warnings about a role's program. Most concern long-running programs, which must
// promptly write one response for each input.
func (r *roleInfo) lintProgram() []string {
	var messages []string
	isLongRunning := r.Mode == topology.KindLine || r.Mode == topology.KindFrame
	if !strings.Contains(r.Sh, "\n") && shellcmd.HasUnclosedQuote(r.Sh) {
		messages = append(messages, "has an sh that ends within quotes: in YAML a # after a space starts a comment, so write the text below sh: |")
	}
	if r.Remember != nil && r.Accept == "" {
		if name := shellcmd.HiddenFailure(r.Exec, r.Sh, isLongRunning); name != "" {
			messages = append(messages, fmt.Sprintf("has remember, and its pipe hides a failure of %s, whose empty output would be stored: "+
				"add accept: '. != null', or write exec: [bash, -o, pipefail, -c, COMMAND]", name))
		}
	}
	if !isLongRunning || r.Function != nil { // The name of a module may equal that of a tool.
		return messages
	}
	commands := shellcmd.Commands(r.Exec, r.Sh)
	var filterCommands []string
	for _, c := range commands {
		// OK lists the nonzero exit codes that mean success. Only commands that drop lines, such as grep, have any.
		if len(c.OK) > 0 && !slices.Contains(filterCommands, c.Name) {
			filterCommands = append(filterCommands, c.Name)
		}
	}
	if r.Mode == topology.KindLine && shellcmd.HasJQThatMaySkipLines(commands) {
		messages = append(messages, "runs jq, which prints nothing for a line that its filter fails on or leaves out: write try (FILTER) "+
			"catch null with no select or empty in it, or use mode: each")
	}
	for _, name := range filterCommands {
		messages = append(messages,
			fmt.Sprintf("runs %s, which drops lines: a program of mode: %s must respond to every line, so it needs mode: each", name, r.Mode))
	}
	if fix := shellcmd.UnbufferedHint(r.Exec, r.Sh); fix != "" && len(filterCommands) == 0 {
		messages = append(messages, fmt.Sprintf("runs a program that buffers its output: mode: %s needs %s", r.Mode, fix))
	}
	return messages
}

// wholeModeRemedy is the advice for a program that needs all lines together.
const wholeModeRemedy = "mode: whole runs it once, over all of them"

// lintInput returns the warnings about the records that a role receives, or that a tap reads.
func (p *Plan) lintInput(name string) (messages []string) {
	warn := func(format string, args ...any) { messages = append(messages, fmt.Sprintf(format, args...)) }
	r := p.role(name)
	for _, e := range p.index.In(name) {
		if _, keyed := p.index.Key(e); keyed && r.assemblyMode() == "" && r.Mode == topology.KindEach && p.role(e.From).Records == Blocks {
			warn("starts its program for each of up to 256 parts of a block, since the edge %s has a key: mode: line starts it once", e)
		}
	}
	// If applies is true, warnAboutTap warns about the first upstream tap that matches. format takes that tap's name.
	// searchName is the key under which the results of the search are cached.
	warnAboutTap := func(applies bool, searchName string, matches func(from string, source *roleInfo) bool, format string) {
		if !applies {
			return
		}
		if tap := p.findUpstreamSource(name, searchName, func(from string) bool { return p.role(from).Tap != nil && matches(from, p.role(from)) }); tap != "" {
			warn(format, tap)
		}
	}
	// Where the branches of a fork meet again before an ordered role (a rejoin), the order can only be restored if each
	// record is a single line. linesNeededFor has the roles that must emit single lines for that reason.
	emitsLinesForRejoin := func(from string) bool { return p.linesNeededFor[from] != rejoin{} }
	processesAreOverhead := r.Mode == topology.KindEach && !r.OutputFiles // With output: files, a process for each line is intended.
	alwaysGetsLines := r.Rate > 0 || r.Remember != nil                    // A rate limit and the response cache work on single lines.
	if from := p.upstreamForcedToLines(name); from != "" && processesAreOverhead && !alwaysGetsLines {
		warn("starts a process for each line, since %s, and that limits it to about 200 lines a second: use mode: line with a program that "+
			"prints one line for each input line", p.linesNeededFor[from])
	}
	warnAboutTap(processesAreOverhead && r.Remember == nil, "followed", func(from string, source *roleInfo) bool {
		return source.tapTraits.Follows && source.Records == Lines && p.downstreamLinesReason(from) == "" && !emitsLinesForRejoin(from)
	}, "starts a process for each line, which limits it to about 200 lines a second: set records: block on role %s, which may "+
		"repeat lines after a fault, or use mode: line with a program that prints one line for each input line; "+
		"after a first run, records: block needs --from-start")
	for _, e := range p.index.In(name) {
		source := p.role(e.From)
		// AnyRecords means that weir chose single lines, although blocks would work too.
		if (source.tapTraits.Stdin || source.tapTraits.Program.IsSet()) && source.Records == Lines && source.AnyRecords &&
			processesAreOverhead && !alwaysGetsLines && !emitsLinesForRejoin(e.From) {
			warn("starts a process for each line, which limits it to about 200 lines a second: set records: block on role %s, if all "+
				"roles that it feeds accept many lines at once", e.From)
		}
	}
	warnAboutTap(processesAreOverhead && r.Remember == nil, "merged", func(from string, source *roleInfo) bool {
		return source.Records == Lines && p.file.AsWritten(from).Records == "" && source.tapTraits.Jobs == nil && p.feedsMerge[from]
	}, "starts a process for each line, since the lines of role %s are merged, which limits it to about 200 lines a second: use "+
		"mode: line with a program that prints one line for each input line")
	warnAboutTap(r.postsEachRecord(), "posted", func(from string, source *roleInfo) bool {
		return source.Records == Blocks && p.file.AsWritten(from).Records == ""
	},
		"posts blocks of many lines, as role %s emits them: set records: line there for one request per line, or records: block if that is intended")
	if warning := r.sinkTraits.Warning; warning != "" {
		messages = append(messages, warning)
	}
	for _, tap := range p.tapsReadingSinkTopic(name, false) { // false: include the taps that only may read it
		warn("may write a topic that role %s reads, so that its output comes back as input: write another topic, unless that is intended", tap)
	}
	if r.sinkTraits.RecordName != "" {
		if tap := p.tapWithNameCollisions(name); tap != "" {
			warn("names files without their directory, and role %s reads several: files of one name replace each other, so add {dir}", tap)
		}
	}
	if r.Tap == nil {
		return messages
	}
	isCSV := func(path string) bool { return fileformat.Of(path) == fileformat.CSV }
	if slices.ContainsFunc(r.inputNames(), isCSV) && r.Records != Files && !p.file.HasKey(name, "tap.csv") && !r.Tap.CSV {
		warn("reads a CSV file as plain lines, including its header and multi-line fields: write csv: true beside the path, or csv: false")
	}
	excluded := glob.NewSubtrees(r.tapTraits.Exclude)
	for _, sink := range p.fileSinksMatching(r.tapTraits.Globs) {
		if excluded.Contains(p.role(sink).sinkTraits.Sample) {
			continue
		}
		warn("has a glob that matches the file of role %s, so that a run reads the result of the last one: write that to another directory", sink)
	}
	return messages
}
