package shellcmd

import (
	"regexp"
	"strings"
)

// classifySed decides whether a sed command treats each line independently (scope PerLine), so that weir may run it on
// blocks of lines in parallel.
func classifySed(c *Command) {
	parsed, ok := flagSpec{
		boolFlags:      "-n -E -r -u --quiet --silent --regexp-extended --unbuffered --sandbox",
		valueFlags:     "-e --expression",
		crossLineFlags: "-z --null-data", // flags that rule out processing line by line
	}.parseArgs(c)
	if !ok {
		return
	}
	scripts, files := parsed.values("-e --expression"), parsed.operands
	if len(scripts) == 0 && len(files) > 0 {
		scripts, files = files[:1], files[1:]
	}
	// The script matters only if sed reads stdin. Assume PerLine then, until a command of the script disproves it.
	if c.markPerLineIfStdin(files) {
		s := sedAnalyzer{cmd: c, rest: strings.Join(scripts, "\n")}
		for s.skip(" \t\n;"); s.rest != "" && c.Scope == PerLine; s.skip(" \t\n;") {
			s.checkCommand()
		}
		// Recognize sed '/^$/d'. When tr -s runs on separate blocks, it may print an extra empty line at the start of each. That
		// is harmless if the next command of the shell pipeline drops empty lines.
		c.dropsEmptyLines = c.Scope == PerLine && len(scripts) == 1 && scripts[0] == "/^$/d"
	}
}

// sedAnalyzer scans a sed script, and sets the command's scope to WholeInput (one run over all input) at the first
// construct that it cannot prove to involve only the current line. markCrossLine does so for a construct that is known
// to involve several lines, and markUncertain for any other.
type sedAnalyzer struct {
	cmd  *Command
	rest string // the part of the script that has not been scanned yet
}

func (s *sedAnalyzer) skip(set string) { s.rest = strings.TrimLeft(s.rest, set) }

// nextByte consumes and returns one byte. It returns 0 at the end of the script.
func (s *sedAnalyzer) nextByte() byte {
	if s.rest == "" {
		return 0
	}
	b := s.rest[0]
	s.rest = s.rest[1:]
	return b
}

// skipUntil consumes everything before the first character that is in set.
func (s *sedAnalyzer) skipUntil(set string) {
	s.rest = strings.TrimLeftFunc(s.rest, func(r rune) bool { return !strings.ContainsRune(set, r) })
}

// checkCommand consumes and analyzes one sed command with its address.
func (s *sedAnalyzer) checkCommand() {
	hasAddress := s.rest[0] == '/' || s.rest[0] == '\\'
	if hasAddress {
		s.rest = strings.TrimPrefix(s.rest, `\`)
		if s.readDelimited(s.nextByte(), true) == "" { // An empty pattern reuses the last one, perhaps from an earlier line.
			s.cmd.markUncertain("repeats its last pattern")
			return
		}
		s.skip("IM")
	}
	s.skip(" \t!")
	switch b := s.nextByte(); b {
	case '{', '}', 'p', 'P', 'd', 'z', 'g', 'G': // g and G are safe: no allowed command fills the hold space.
	case '#':
		s.skipUntil("\n")
	case ':', 'b', 't', 'T':
		s.skip(" \t")
		s.skipUntil("; \t\n\r\v\f}#") // Some version of sed ends a label at each of these, so treat what follows as commands.
	case 'a', 'i', 'c':
		s.readDelimited('\n', false)
	case 'y':
		delim := s.nextByte()
		s.readDelimited(delim, false)
		s.readDelimited(delim, false)
	case 's':
		delim := s.nextByte()
		if s.readDelimited(delim, true) == "" && !hasAddress {
			s.cmd.markUncertain("repeats its last pattern")
		}
		s.readDelimited(delim, false)
		s.skip("gpiImM0123456789") // The flags e and w remain, and are then rejected as commands.
	case ',':
		s.cmd.markCrossLine("has a range of lines")
	case '$', '=', '0', '1', '2', '3', '4', '5', '6', '7', '8', '9':
		s.cmd.markCrossLine("counts lines")
	case 'n', 'N', 'D', 'h', 'H', 'x', 'q', 'Q':
		s.cmd.markCrossLine("has the command " + string(b) + ", which works across lines")
	default:
		s.cmd.markUncertain("has the command " + string(rune(b)))
	}
}

// readDelimited consumes the text up to and including a delimiter, and returns it without the delimiter. isPattern
// means that the text is a regular expression.
func (s *sedAnalyzer) readDelimited(delim byte, isPattern bool) (text string) {
	text, s.rest = splitAtDelimiter(s.rest, delim, isPattern)
	return text
}

// bracketExpression matches a POSIX bracket expression at the start of a text.
var bracketExpression = regexp.MustCompile(`^\[\^?\]?(\[:\w+:\]|\[\..+?\.\]|\[=.+?=\]|[^\]])*\]`)

// splitAtDelimiter splits text at the first unescaped delimiter. If text is a pattern, a delimiter within a bracket
// expression does not count either.
func splitAtDelimiter(text string, delim byte, isPattern bool) (before, after string) {
	for i := 0; i < len(text); i++ {
		switch {
		case text[i] == delim:
			return text[:i], text[i+1:]
		case text[i] == '\\':
			i++
		case text[i] == '[' && isPattern:
			i += max(len(bracketExpression.FindString(text[i:]))-1, 0)
		}
	}
	return text, ""
}
