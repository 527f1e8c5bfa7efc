package shellcmd

import (
	"regexp"
	"slices"
	"strings"
)

// jqCrossLineNames matches the jq builtins and keywords through which a filter can depend on other input values, or stop
// their processing. The language has no other state. A field (.input), a variable ($input) or a string ("input") with
// such a name does not match.
var jqCrossLineNames = regexp.MustCompile(`(?:^|[^.$\w"])(inputs?|input_line_number|halt|halt_error|import|include)\b`)

// jqObjectKey matches a key in an object literal. Keys are removed before jqCrossLineNames is applied, so that
// {input: 1} does not count as a use of input.
var jqObjectKey = regexp.MustCompile(`[{,]\s*\w+\s*:`)

// classifyJQ decides whether a jq command treats each input value independently, so that weir may run it on blocks of
// lines in parallel. It stores the result in c. "Cross-line" flags and names are those that make the output for one line
// depend on other lines.
func classifyJQ(c *Command) {
	edited := *c
	edited.args = slices.Clone(c.args)
	// These flags take a name and a value. Drop the name, because flagSpec handles only one value per flag.
	for i := 0; i+2 < len(edited.args); i++ {
		if inList("--arg --argjson", edited.args[i]) {
			edited.args = slices.Delete(edited.args, i+1, i+2)
		}
	}
	parsed, ok := flagSpec{
		boolFlags: "-c -r -R -a -S -M -C --compact-output --raw-output --raw-input --ascii-output --sort-keys --monochrome-output " +
			"--color-output --tab --unbuffered",
		valueFlags:     "--arg --argjson --indent",
		crossLineFlags: "-s -n -j -e --slurp --null-input --join-output --exit-status --raw-output0",
	}.parseArgs(&edited)
	edited.args = c.args
	*c = edited
	c.printsMultilineJSON = !parsed.has("-c --compact-output") || parsed.has("-r --raw-output --tab --indent")
	// The first operand is the filter, and any others are files. Only a command that reads just stdin can work line by line.
	if !ok || !c.markPerLineIfStdin(parsed.operands[min(1, len(parsed.operands)):]) {
		return
	}
	// Without -R, jq reads JSON values and not lines. Either way, bad input makes it fail.
	c.JSON, c.failsOnBadInput = !parsed.has("-R --raw-input"), true
	if m := jqCrossLineNames.FindStringSubmatch(jqObjectKey.ReplaceAllString(strings.Join(parsed.operands, " "), " ")); m != nil {
		c.markCrossLine("has " + m[1] + ", which works across lines") // jq must see all input in one run.
	}
}
