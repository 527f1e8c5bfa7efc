package shellcmd

import (
	"regexp"
	"strings"
)

var (
	perlFlags = regexp.MustCompile(`^-[wlanp]*[eE]?$`)
	// perlStatement matches the start of the statements that are allowed: s///, print if // and print unless //.
	perlStatement = regexp.MustCompile(`^(?:s([/|,#!])|print\s+(?:if|unless)\s+!?(/))`)
	// perlCode finds variables and code within a pattern or a replacement, but not $1, $& or a $ that is an anchor.
	perlCode = regexp.MustCompile(`\$[^1-9&)|]|@[\w{$:]|\(\?\??\{|\\G`)
	// perlNewline finds what may match a newline.
	perlNewline = regexp.MustCompile(`\\[^dwbSt[:punct:]]|\\t-|\[\^|\[:|\(\?[^:]|[\x00-\x1f]`)
)

// perl treats each line alone under -n or -p with a script of substitutions and matches. Without -l the newline is part
// of the line, so a substitution must not be able to touch it.
func perl(c *Command) {
	if interpreter(c); c.Scope == Unknown || len(c.args) == 0 {
		return
	}
	last := len(c.args) - 1
	options := strings.Join(c.args[:last], "")
	for i, arg := range c.args[:last] {
		if !perlFlags.MatchString(arg) || strings.ContainsAny(arg, "eE") != (i == last-1) {
			return
		}
	}
	if strings.ContainsAny(options, "np") && perlAlone(c.args[last], strings.Contains(options, "l")) {
		c.Across, c.Doubt = false, false
		c.each()
	}
}

func perlAlone(script string, chomps bool) bool {
	for script = strings.TrimSpace(script); script != ""; script = strings.TrimLeft(script, "; \t\n") {
		m := perlStatement.FindStringSubmatch(script)
		if m == nil {
			return false
		}
		var pattern, replacement string
		end := (m[1] + m[2])[0]
		if pattern, script = delimited(script[len(m[0]):], end, false); m[1] != "" {
			replacement, script = delimited(script, end, false)
		}
		script = strings.TrimLeft(script, "gi ")
		if pattern == "" || perlCode.MatchString(pattern) || perlCode.MatchString(replacement) || script != "" && script[0] != ';' {
			return false
		}
		if m[1] == "" || chomps {
			continue
		}
		// A pattern that matches the empty text also matches behind the newline.
		if re, err := regexp.Compile(pattern); err != nil || perlNewline.MatchString(pattern) || pattern != "^" && re.MatchString("") {
			return false
		}
	}
	return true
}
