// Package shellcmd analyzes shell command lines to decide whether they may run in parallel on blocks of input lines. It
// runs nothing and opens no files.
//
// A command is PerLine if it meets two conditions. First, its outputs for the blocks of an input, concatenated in
// order, equal its output for the entire input. Second, complete input lines produce complete output lines.
//
// The table in tools.go describes when each well-known tool is PerLine. It is an allowlist: any other use of a known
// tool is classified as WholeInput and runs once, which is always correct. For example:
//
//	grep x | cut -f 2 | sort | ./mine
//
//	PerLine:    grep x | cut -f 2
//	WholeInput: sort
//	Unknown:    ./mine
package shellcmd

import (
	"fmt"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

// Scope describes how much of its input a command must see in one run.
type Scope int

const (
	Unknown    Scope = iota // The program is not in the table of known tools.
	PerLine                 // The command treats each line independently.
	WholeInput              // The command must see the entire stream once, in order.
)

// Stage is a sequence of adjacent commands of a shell pipeline that have the same scope.
//
// A PerLine stage prints nothing for empty input, unless Concat is set, and its output ends in a newline if its input
// does. The output of any other stage may lack a final newline, and must reach the next stage that way.
type Stage struct {
	Text  string // the command line, to be run with sh -c
	Name  string // the base name of the first program; may be empty
	Scope Scope
	Why   string // the reason for the scope, such as "sort needs all lines"

	// Concat means that the outputs must be concatenated as raw bytes. It marks a PerLine stage whose output is not lines,
	// such as gzip. The outputs for the blocks are joined in order, without splitting them or adding to them. The stage
	// must run once even for empty input.
	Concat bool
	// OK lists the nonzero exit codes that do not count as a failure when the stage runs on one block. For example, grep
	// exits with 1 if it finds nothing in that block. The stage as a whole has such an exit code only if all blocks had it,
	// or if there was no input.
	OK []int
	// Piped means that a | follows in the same command line, so the shell would ignore the stage's exit code.
	Piped bool
	// JSON marks a PerLine stage that reads JSON values, as jq does. Splitting its input into blocks is correct only if no
	// value spans lines, and the command fails on a block that ends inside a value. The caller can then run the stage once
	// over that block and all later ones, which gives the same result as the shell.
	JSON bool

	// failsOnBadInput marks a stage that aborts on bad input. The shell ignores the exit code of a command before a |, so
	// such a stage is not merged with the next one, which would hide the failure.
	failsOnBadInput     bool
	printsRawBytes      bool // The output need not be lines, so the next command must not get it block by block.
	printsMultilineJSON bool // The stage prints JSON values that span several lines.

	// squeezesNewlines marks a tr -s that collapses runs of newlines. If such a run spans two blocks, the command prints an
	// extra empty line at the start of the second. It is therefore PerLine only if the next stage drops empty lines.
	squeezesNewlines bool
	dropsEmptyLines  bool // The stage drops empty lines, and does nothing else.
}

// SplitStages parses and classifies a command line. A plain pipeline a | b | c gives one Stage for each sequence of
// commands with the same scope. Anything else, such as a list, a loop or a subshell, is a single Stage. SplitStages
// returns an error if sh could not parse the text.
func SplitStages(command string) ([]Stage, error) {
	command = withXargsSkippingBlankInput(command)
	file, isPOSIX, err := parseShell(command)
	if err != nil {
		return nil, fmt.Errorf("the shell cannot parse it: %w", err)
	}
	if !isPOSIX || len(file.Stmts) != 1 || hasHereDocument(file) || len(pipelineParts(file.Stmts[0])) == 1 {
		// The text cannot be split, so classify all its statements together as one stage.
		s := classifyList(file.Stmts)
		if !isPOSIX && s.Scope == PerLine {
			s = wholeInputStage(s.Name, "the command is not in POSIX shell syntax")
		}
		s.Text = command
		return []Stage{s}, nil
	}
	parts := pipelineParts(file.Stmts[0])
	var stages []Stage
	var stageStart uint
	for i, s := range classifyPipeline(parts) {
		if last := len(stages) - 1; last >= 0 && canMerge(stages[last], s) {
			stages[last] = mergeStages(stages[last], s)
		} else {
			stages, stageStart = append(stages, s), parts[i].Pos().Offset()
		}
		last := &stages[len(stages)-1]
		last.Text, last.Piped = command[stageStart:], i < len(parts)-1
		if last.Piped {
			last.Text = command[stageStart:parts[i].End().Offset()]
		}
	}
	return stages, nil
}

// ApplyPipelineRules handles the stages that are PerLine on their own, but cannot run on blocks because of another stage
// of the same shell pipeline. It changes them to WholeInput, in place. SplitStages already does so within one command
// line. Call ApplyPipelineRules for a shell pipeline that is assembled from several command lines.
func ApplyPipelineRules(stages []Stage) {
	multilineUpstream := false
	for i := range stages {
		s := &stages[i]
		switch {
		case s.Concat && i < len(stages)-1:
			s.Scope, s.Concat, s.Why = WholeInput, false, "another command reads the bytes that are compressed"
		case s.JSON && multilineUpstream:
			s.Scope, s.JSON, s.Why = WholeInput, false, "jq reads values that span lines, since an earlier jq has no -c"
		}
		multilineUpstream = multilineUpstream || s.printsMultilineJSON
	}
}

// canMerge reports whether a and the following stage b can run as one stage, in one shell. PerLine stages stay apart if
// the pipe would hide a failure of a, or if b reads JSON and so may have to be run again on its own (see Stage.JSON).
func canMerge(a, b Stage) bool {
	return a.Scope == b.Scope && (a.Scope == WholeInput || !a.printsRawBytes) && (a.Scope != PerLine || !a.failsOnBadInput && !b.JSON)
}

// mergeStages returns the Stage for a | b.
func mergeStages(a, b Stage) Stage {
	b.Name, b.printsMultilineJSON = a.Name, a.printsMultilineJSON || b.printsMultilineJSON
	b.squeezesNewlines, b.dropsEmptyLines = false, false
	if !strings.Contains(a.Why, b.Why) {
		a.Why += "; " + b.Why
	}
	b.Why = a.Why
	return b
}

func wholeInputStage(name, reason string) Stage {
	return Stage{Name: name, Scope: WholeInput, Why: reason}
}

// parseShell parses text as a POSIX shell would. If that fails, it tries bash syntax, because sh is bash on some
// systems.
func parseShell(text string) (file *syntax.File, isPOSIX bool, err error) {
	if file, err = syntax.NewParser(syntax.Variant(syntax.LangPOSIX)).Parse(strings.NewReader(text), ""); err == nil {
		return file, true, nil
	}
	file, err = syntax.NewParser(syntax.Variant(syntax.LangBash)).Parse(strings.NewReader(text), "")
	return file, false, err
}

// pipelineParts returns the commands of a plain pipeline. For any other statement, it returns just that statement.
func pipelineParts(s *syntax.Stmt) []*syntax.Stmt {
	if b, ok := s.Cmd.(*syntax.BinaryCmd); ok && b.Op == syntax.Pipe && !s.Negated && !s.Background && len(s.Redirs) == 0 {
		return append(pipelineParts(b.X), pipelineParts(b.Y)...)
	}
	return []*syntax.Stmt{s}
}

// hasHereDocument reports whether a command line has a here-document. Its body follows the pipeline, so the text cannot
// be split into stages.
func hasHereDocument(file *syntax.File) bool {
	return hasNode(file, func(r *syntax.Redirect) bool { return r.Op == syntax.Hdoc || r.Op == syntax.DashHdoc })
}

// hasNode reports whether the tree at root has a node of type T that matches. If match is nil, every such node does.
func hasNode[T syntax.Node](root syntax.Node, match func(T) bool) bool {
	for node := range syntax.Preorder(root) {
		if n, ok := node.(T); ok && (match == nil || match(n)) {
			return true
		}
	}
	return false
}
