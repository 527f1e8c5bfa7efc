package shellcmd

// A tool that needs all lines says nothing about a role if those are the lines of a named file, as in `grep -q stop notes.txt`.
// This file finds such commands. In doubt, a command counts as reading the role's input.

import (
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"
)

var lineCountFlags = flagSpec{boolFlags: "-q -v -0 -1 -2 -3 -4 -5 -6 -7 -8 -9", valueFlags: "-n -c --lines --bytes"}

// fileReaders has the flags that a tool may have besides its input files. With any other flag, its operands are unknown.
var fileReaders = map[string]flagSpec{
	"cat": {boolFlags: "-n -b -s"}, "tac": {}, "nl": {}, "cksum": {}, "md5sum": {}, "sha1sum": {}, "sha256sum": {},
	"head": lineCountFlags, "tail": lineCountFlags,
	"wc":   {boolFlags: "-l -w -c -m --lines --words --bytes --chars"},
	"sort": {boolFlags: "-n -r -u -f -g -h -s -V", valueFlags: "-k -t"},
	"shuf": {valueFlags: "-n"},
	"uniq": {boolFlags: "-c -d -u -i"},
	"cmp":  {boolFlags: "-s"}, "diff": {boolFlags: "-q -u"}, "comm": {boolFlags: "-1 -2 -3"},
	"grep": {boolFlags: "-E -F -P -i -v -w -x -o -a -s -h -q -c -n -l --quiet --count", valueFlags: "-e -m -A -B -C"},
}

// namedInputs returns the files that c reads instead of its stdin, or nil if it may read that.
func (c Command) namedInputs() []string {
	spec, isReader := fileReaders[c.Name]
	if !isReader {
		return nil
	}
	parsed, ok := spec.parseArgs(&c) // Only the copy gets a classification.
	files := parsed.operands
	if c.Name == "grep" && !parsed.has("-e") && len(files) > 0 {
		files = files[1:]
	}
	mayBeStdin := func(file string) bool {
		return !isStoredFile(file) || strings.Contains(file, "$") || strings.HasPrefix(file, "/proc/")
	}
	if !ok || len(files) == 0 || slices.ContainsFunc(files, mayBeStdin) {
		return nil
	}
	return files
}

// readsOnlyOtherFiles reports whether a statement of a script is a command that reads named files which the script does not mention
// in any other way. A script that does may have saved its input there.
func readsOnlyOtherFiles(script *syntax.File, s *syntax.Stmt) bool {
	call, isCall := s.Cmd.(*syntax.CallExpr)
	if !isCall {
		return false
	}
	files := classifyCall(call).namedInputs()
	mentionsFile := func(word string) bool {
		return slices.ContainsFunc(files, func(file string) bool { return strings.Contains(word, file) })
	}
	mayRedirect := func(r *syntax.Redirect) bool {
		target := unquoteWord(r.Word)
		return target.mayExpand || mentionsFile(target.text) || isStoredFile(target.text) && slices.ContainsFunc(files, expansionSyntax.MatchString)
	}
	mayWrite := func(other *syntax.CallExpr) bool {
		c := classifyCall(other)
		return c.namedInputs() == nil && (c.Scope == Unknown || slices.ContainsFunc(c.Words, mentionsFile))
	}
	isBefore := func(n syntax.Node) bool { return s.Pos().After(n.Pos()) }
	return files != nil && !hasNode(script, func(r *syntax.Redirect) bool { return isBefore(r) && mayRedirect(r) }) &&
		!hasNode(script, func(other *syntax.CallExpr) bool { return isBefore(other) && mayWrite(other) })
}
