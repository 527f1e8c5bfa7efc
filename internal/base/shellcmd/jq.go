package shellcmd

import (
	"regexp"
	"slices"
	"strings"
)

// jqAcross finds all that lets a filter see or end more than the value at hand: the language has no other state. A field,
// a variable or a whole string of such a name is no match.
var jqAcross = regexp.MustCompile(`(?:^|[^.$\w"])(inputs?|input_line_number|halt|halt_error|import|include)\b`)

// jqKey matches the key of an object.
var jqKey = regexp.MustCompile(`[{,]\s*\w+\s*:`)

func jq(c *Command) {
	own := *c
	own.args = slices.Clone(c.args)
	for i := 0; i+2 < len(own.args); i++ { // These flags take two words, of which the name goes.
		if listed("--arg --argjson", own.args[i]) {
			own.args = slices.Delete(own.args, i+1, i+2)
		}
	}
	g, ok := flags{
		plain: "-c -r -R -a -S -M -C --compact-output --raw-output --raw-input --ascii-output --sort-keys --monochrome-output " +
			"--color-output --tab --unbuffered",
		valued: "--arg --argjson --indent",
		across: "-s -n -j -e --slurp --null-input --join-output --exit-status --raw-output0",
	}.read(&own)
	own.args = c.args
	*c = own
	c.spreads = !g.has("-c --compact-output") || g.has("-r --raw-output --tab --indent")
	if !ok || !c.reads(g.operands[min(1, len(g.operands)):]) {
		return
	}
	c.JSON, c.stops = !g.has("-R --raw-input"), true
	if m := jqAcross.FindStringSubmatch(jqKey.ReplaceAllString(strings.Join(g.operands, " "), " ")); m != nil {
		c.whole("has " + m[1] + ", which works across lines")
	}
}
