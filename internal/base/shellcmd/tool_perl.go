package shellcmd

import (
	"regexp"
	"strings"
)

var (
	// perlSafeFlags matches the flags that cannot make the output for one line depend on another line.
	perlSafeFlags = regexp.MustCompile(`^-[wlanp]*[eE]?$`)
	// perlSafeStatement matches the start of the allowed statements: s///, "print if //" and "print unless //".
	perlSafeStatement = regexp.MustCompile(`^(?:s([/|,#!])|print\s+(?:if|unless)\s+!?(/))`)
	// perlEmbeddedCode matches variables and code in a pattern or a replacement, but not $1, $& or a $ used as an
	// anchor.
	perlEmbeddedCode = regexp.MustCompile(`\$[^1-9&)|]|@[\w{$:]|\(\?\??\{|\\G`)
	// perlMayMatchNewline matches the parts of a pattern that could match a newline.
	perlMayMatchNewline = regexp.MustCompile(`\\[^dwbSt[:punct:]]|\\t-|\[\^|\[:|\(\?[^:]|[\x00-\x1f]`)
)

// classifyPerl decides whether a perl command treats each line independently (scope PerLine), so that weir may run it
// on blocks of lines in parallel. That is the case for -n or -p with an inline script of substitutions and matches
// only.
func classifyPerl(c *Command) {
	// classifyInterpreter applies the cautious default for all scripting languages: the scope stays Unknown for a script
	// file, and an inline script is assumed to need all input in one run. The checks below may show that it does not.
	if classifyInterpreter(c); c.Scope == Unknown || len(c.args) == 0 {
		return
	}
	last := len(c.args) - 1
	options := strings.Join(c.args[:last], "")
	for i, arg := range c.args[:last] {
		// Only the flag directly before the script may contain -e or -E.
		if !perlSafeFlags.MatchString(arg) || strings.ContainsAny(arg, "eE") != (i == last-1) {
			return
		}
	}
	if strings.ContainsAny(options, "np") && isPerLinePerlScript(c.args[last], strings.Contains(options, "l")) {
		// classifyInterpreter has recorded that the command works across lines, and that this is in doubt. Clear both flags.
		c.Across, c.Doubt = false, false
		c.markPerLine()
	}
}

// isPerLinePerlScript reports whether an inline script consists only of allowed statements. stripsNewline means that
// perl runs with -l. Without that flag, the script sees each line with its newline. A substitution could then remove
// the newline or add text after it, which would leave an incomplete line, so such substitutions are not allowed.
func isPerLinePerlScript(script string, stripsNewline bool) bool {
	for script = strings.TrimSpace(script); script != ""; script = strings.TrimLeft(script, "; \t\n") {
		m := perlSafeStatement.FindStringSubmatch(script)
		if m == nil {
			return false
		}
		var pattern, replacement string
		delim := (m[1] + m[2])[0] // m[1] is the delimiter of a substitution, and m[2] that of a match.
		// With false, the first unescaped delimiter ends the pattern even inside [...], as it does in Perl.
		if pattern, script = splitAtDelimiter(script[len(m[0]):], delim, false); m[1] != "" {
			replacement, script = splitAtDelimiter(script, delim, false)
		}
		script = strings.TrimLeft(script, "gi ")
		if pattern == "" || perlEmbeddedCode.MatchString(pattern) || perlEmbeddedCode.MatchString(replacement) || script != "" && script[0] != ';' {
			return false
		}
		if m[1] == "" || stripsNewline {
			continue
		}
		// Reject a pattern that may match the newline. Also reject one that matches the empty string, because it could insert
		// text after the newline. The exception is ^, which matches only at the start.
		if re, err := regexp.Compile(pattern); err != nil || perlMayMatchNewline.MatchString(pattern) || pattern != "^" && re.MatchString("") {
			return false
		}
	}
	return true
}
