package shellcmd

import (
	"regexp"
	"slices"
	"strings"
)

// jqCrossLineNames matches the jq builtins and keywords that work across lines: they let the output for one line depend on
// other lines, or end the program before it has read them. The language has no other state. A field (.input), a variable
// ($input) or a string ("input") with such a name does not match.
var jqCrossLineNames = regexp.MustCompile(`(?:^|[^.$\w"])(inputs?|input_line_number|halt|halt_error|import|include)\b`)

// jqObjectKey matches a key in an object literal. Keys are removed before jqCrossLineNames is applied, so that
// {input: 1} does not count as a use of input.
var jqObjectKey = regexp.MustCompile(`[{,]\s*\w+\s*:`)

// classifyJQ decides whether a jq command treats each input value independently, so that weir may run it on blocks of
// lines in parallel. That is not so if it uses a flag or a builtin that works across lines. It stores the result in c.
func classifyJQ(c *Command) {
	withoutVarNames := *c
	withoutVarNames.args = slices.Clone(c.args)
	// These flags take a variable name and a value, but the parser below allows only one value per flag. Parse a copy of the
	// command without the names.
	for i := 0; i+2 < len(withoutVarNames.args); i++ {
		if inList("--arg --argjson", withoutVarNames.args[i]) {
			withoutVarNames.args = slices.Delete(withoutVarNames.args, i+1, i+2)
		}
	}
	parsed, ok := flagSpec{
		boolFlags: "-c -r -R -a -S -M -C --compact-output --raw-output --raw-input --ascii-output --sort-keys --monochrome-output " +
			"--color-output --tab --unbuffered",
		valueFlags:     "--arg --argjson --indent",
		crossLineFlags: "-s -n -j -e --slurp --null-input --join-output --exit-status --raw-output0",
	}.parseArgs(&withoutVarNames)
	// parseArgs may have recorded a classification in the copy. Keep that, but with the original arguments.
	withoutVarNames.args = c.args
	*c = withoutVarNames
	c.printsMultilineJSON = !parsed.has("-c --compact-output") || parsed.has("-r --raw-output --tab --indent")
	// The first operand is the filter, and any others are files. markPerLineIfStdin classifies c as working line by line, and
	// returns true, only if those files make it read nothing but stdin.
	if !ok || !c.markPerLineIfStdin(parsed.operands[min(1, len(parsed.operands)):]) {
		return
	}
	// c.JSON records that the command reads JSON values, which may span lines. jq does so unless -R makes it read lines. Either
	// way, bad input makes it fail.
	c.JSON, c.failsOnBadInput = !parsed.has("-R --raw-input"), true
	if m := jqCrossLineNames.FindStringSubmatch(jqObjectKey.ReplaceAllString(strings.Join(parsed.operands, " "), " ")); m != nil {
		c.markCrossLine("has " + m[1] + ", which works across lines") // jq must see all input in one run.
	}
}
