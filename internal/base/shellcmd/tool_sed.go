package shellcmd

import (
	"regexp"
	"strings"
)

// classifySed decides whether a sed command treats each line independently. If so, it sets c.Scope to PerLine, which
// allows weir to run the command on blocks of lines in parallel.
func classifySed(c *Command) {
	parsed, ok := flagSpec{
		boolFlags:      "-n -E -r -u --quiet --silent --regexp-extended --unbuffered --sandbox",
		valueFlags:     "-e --expression",
		crossLineFlags: "-z --null-data", // flags that rule out processing line by line
	}.parseArgs(c)
	if !ok { // parseArgs has already classified the command.
		return
	}
	scripts, files := parsed.flagValues("-e --expression"), parsed.operands
	if len(scripts) == 0 && len(files) > 0 {
		scripts, files = files[:1], files[1:]
	}
	// A sed that reads files instead of stdin is never PerLine. Otherwise, assume PerLine until a command of the script
	// disproves it.
	if c.markPerLineIfStdin(files) {
		s := sedAnalyzer{cmd: c, rest: strings.Join(scripts, "\n")}
		for s.skip(" \t\n;"); s.rest != "" && c.Scope == PerLine; s.skip(" \t\n;") {
			s.checkCommand()
		}
		// Note whether the script only deletes empty lines. That helps the preceding command in "tr -s ... | sed '/^$/d'". Run
		// on separate blocks, such a tr may print an extra empty line at the start of each, which is harmless if sed drops it.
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
	// g and G read the hold space, which could carry text between lines. It stays empty, because h, H and x are rejected.
	case '{', '}', 'p', 'P', 'd', 'z', 'g', 'G':
	case '#':
		s.skipUntil("\n")
	case ':', 'b', 't', 'T':
		s.skip(" \t")
		// Skip the label. Versions of sed disagree on where it ends, so stop at the first character at which any of them does,
		// and analyze the rest as commands.
		s.skipUntil("; \t\n\r\v\f}#")
	case 'a', 'i', 'c':
		s.readDelimited('\n', false)
	case 'y':
		delim := s.nextByte()
		s.readDelimited(delim, false)
		s.readDelimited(delim, false)
	case 's':
		delim := s.nextByte()
		// An empty pattern reuses the last one. That is safe if the command has an address, which is then the last pattern.
		if s.readDelimited(delim, true) == "" && !hasAddress {
			s.cmd.markUncertain("repeats its last pattern")
		}
		s.readDelimited(delim, false)
		// Skip the harmless flags. The flags e (execute) and w (write a file) stay in s.rest, where the next call of
		// checkCommand rejects them as unknown commands.
		s.skip("gpiImM0123456789")
	case ',':
		s.cmd.markCrossLine("has a range of lines")
	case '$', '=', '0', '1', '2', '3', '4', '5', '6', '7', '8', '9':
		s.cmd.markCrossLine("counts lines")
	case 'n', 'N', 'D', 'h', 'H', 'x', 'q', 'Q':
		// With an exit code, as in q65, the script may only reject a line.
		if code := strings.TrimLeft(s.rest, " 0"); (b == 'q' || b == 'Q') && strings.IndexAny(code, "123456789") == 0 {
			s.cmd.markUncertain("has the command " + string(b))
			return
		}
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
