package shellcmd

import (
	"regexp"
	"strings"
)

func sed(c *Command) {
	g, ok := flags{
		plain:  "-n -E -r -u --quiet --silent --regexp-extended --unbuffered --sandbox",
		valued: "-e --expression",
		across: "-z --null-data",
	}.read(c)
	if !ok {
		return
	}
	scripts, files := g.values("-e --expression"), g.operands
	if len(scripts) == 0 && len(files) > 0 {
		scripts, files = files[:1], files[1:]
	}
	if c.reads(files) {
		s := sedScript{c: c, rest: strings.Join(scripts, "\n")}
		for s.skip(" \t\n;"); s.rest != "" && c.Scope == PerLine; s.skip(" \t\n;") {
			s.command()
		}
		c.dropsEmpty = c.Scope == PerLine && len(scripts) == 1 && scripts[0] == "/^$/d"
	}
}

// sedScript reads a script of sed, and makes c Whole at the first thing that is not allowed.
type sedScript struct {
	c    *Command
	rest string
}

func (s *sedScript) skip(set string) { s.rest = strings.TrimLeft(s.rest, set) }

// next takes one byte, and gives 0 at the end.
func (s *sedScript) next() byte {
	if s.rest == "" {
		return 0
	}
	b := s.rest[0]
	s.rest = s.rest[1:]
	return b
}

// until passes over all before the first of the bytes.
func (s *sedScript) until(ends string) {
	s.rest = strings.TrimLeftFunc(s.rest, func(r rune) bool { return !strings.ContainsRune(ends, r) })
}

// command reads one command with its address.
func (s *sedScript) command() {
	addressed := s.rest[0] == '/' || s.rest[0] == '\\'
	if addressed {
		s.rest = strings.TrimPrefix(s.rest, `\`)
		if s.delimited(s.next(), true) == "" {
			s.c.doubt("repeats its last pattern")
			return
		}
		s.skip("IM")
	}
	s.skip(" \t!")
	switch b := s.next(); b {
	case '{', '}', 'p', 'P', 'd', 'z', 'g', 'G': // The hold space stays empty, since no command may fill it.
	case '#':
		s.until("\n")
	case ':', 'b', 't', 'T':
		s.skip(" \t")
		s.until("; \t\n\r\v\f}#") // Some sed ends a label at each of these, so what follows is read as commands.
	case 'a', 'i', 'c':
		s.delimited('\n', false)
	case 'y':
		end := s.next()
		s.delimited(end, false)
		s.delimited(end, false)
	case 's':
		end := s.next()
		if s.delimited(end, true) == "" && !addressed {
			s.c.doubt("repeats its last pattern")
		}
		s.delimited(end, false)
		s.skip("gpiImM0123456789") // The flags e and w are read as commands, and refused.
	case ',':
		s.c.whole("has a range of lines")
	case '$', '=', '0', '1', '2', '3', '4', '5', '6', '7', '8', '9':
		s.c.whole("counts lines")
	case 'n', 'N', 'D', 'h', 'H', 'x', 'q', 'Q':
		s.c.whole("has the command " + string(b) + ", which works across lines")
	default:
		s.c.doubt("has the command " + string(rune(b)))
	}
}

// delimited takes the text before a delimiter, and the delimiter.
func (s *sedScript) delimited(end byte, pattern bool) (text string) {
	text, s.rest = delimited(s.rest, end, pattern)
	return text
}

// bracket matches a bracket expression of POSIX at the start of a text.
var bracket = regexp.MustCompile(`^\[\^?\]?(\[:\w+:\]|\[\..+?\.\]|\[=.+?=\]|[^\]])*\]`)

// delimited cuts a text at the first delimiter without a backslash. In a pattern, brackets hide a delimiter too.
func delimited(text string, end byte, pattern bool) (before, after string) {
	for i := 0; i < len(text); i++ {
		switch {
		case text[i] == end:
			return text[:i], text[i+1:]
		case text[i] == '\\':
			i++
		case text[i] == '[' && pattern:
			i += max(len(bracket.FindString(text[i:]))-1, 0)
		}
	}
	return text, ""
}
