package topology

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// ParseError is an error with its place in the text of a graph.
type ParseError struct {
	Line, Col int // from 1; Col counts characters
	Err       error
}

func (e *ParseError) Error() string {
	return fmt.Sprintf("graph line %d, column %d: %v", e.Line, e.Col, e.Err)
}

func (e *ParseError) Unwrap() error { return e.Err }

// Parse reads the text of a graph. Its error is a *ParseError.
//
//	parser -> facebook, twitter -> merger -> db   # the comma binds tighter than the arrow
//	facebook.err -> errlog                        # a port: a named output of a role
//
// A chain ends at the end of the line or at a semicolon. An arrow or a comma at the end of a line or at the beginning of the
// next one continues the chain. "a | b" is the same as "a -> b".
func Parse(text string) (Graph, error) {
	p := parser{lex: lexer{text: text, line: 1, col: 1}, build: New()}
	if err := p.graph(); err != nil {
		return Graph{}, err
	}
	return p.build.graph, nil
}

type parser struct {
	lex   lexer
	tok   token // the current one
	build *Builder
	at    []token // for each edge the token of its target
}

// next reads the next token. It skips the ends of lines where the chain continues.
func (p *parser) next() error {
	last := p.tok
	tok, err := p.lex.token()
	for err == nil && tok.kind == lineEndToken && last.kind != nameToken {
		tok, err = p.lex.token()
	}
	if err == nil && tok.kind == lineEndToken {
		err = p.joinLines(&tok)
	}
	p.tok = tok
	return err
}

// joinLines replaces tok, the end of a line, by the next arrow or comma if only ends of lines are between them.
func (p *parser) joinLines(tok *token) error {
	ahead := p.lex
	for {
		t, err := ahead.token()
		if err != nil {
			return err
		}
		if t.kind == arrowToken || t.kind == commaToken {
			p.lex, *tok = ahead, t
		}
		if t.kind != lineEndToken {
			return nil
		}
	}
}

func (p *parser) graph() error {
	if err := p.next(); err != nil {
		return err
	}
	for p.tok.kind != textEndToken {
		if p.tok.kind == lineEndToken || p.tok.kind == semicolonToken {
			if err := p.next(); err != nil {
				return err
			}
			continue
		}
		if err := p.chain(); err != nil {
			return err
		}
	}
	g := p.build.graph
	if len(g.Edges) == 0 {
		return p.tok.fail(errors.New("the graph is empty: write a -> b"))
	}
	err := g.Check()
	if err == nil {
		return nil
	}
	at := p.at[len(p.at)-1]
	if c, ok := errors.AsType[*cycleError](err); ok {
		at = p.lastEdge(c.roles)
	}
	return at.fail(err)
}

// chain reads "a, b -> c -> d" to its end.
func (p *parser) chain() error {
	first := p.tok
	from, err := p.list()
	if err != nil {
		return err
	}
	if p.tok.kind != arrowToken {
		return p.unexpected("after " + first.text + " an arrow is missing")
	}
	for p.tok.kind == arrowToken {
		if err := p.next(); err != nil {
			return err
		}
		to, err := p.list()
		if err != nil {
			return err
		}
		if err := p.addEdges(from, to); err != nil {
			return err
		}
		from = to
	}
	switch p.tok.kind {
	case lineEndToken, semicolonToken, textEndToken:
		return nil
	}
	return p.unexpected("an arrow, a comma or the end of the line is missing")
}

// list reads "a, b".
func (p *parser) list() ([]token, error) {
	var names []token
	for {
		if p.tok.kind != nameToken {
			return nil, p.unexpected("a role is missing")
		}
		names = append(names, p.tok)
		if err := p.next(); err != nil {
			return nil, err
		}
		if p.tok.kind != commaToken {
			return names, nil
		}
		if err := p.next(); err != nil {
			return nil, err
		}
	}
}

// addEdges adds an edge from each name in from to each name in to.
func (p *parser) addEdges(from, to []token) error {
	for _, t := range to {
		if role, _, ok := strings.Cut(t.text, "."); ok {
			return t.fail(fmt.Errorf("an edge cannot lead to a port: lead it to %s, and begin a line with %s", role, t.text))
		}
		if err := CheckName(t.text); err != nil {
			return t.fail(err)
		}
	}
	for _, f := range from {
		s, err := parseSource(f.text)
		if err != nil {
			return f.fail(err)
		}
		for _, t := range to {
			if err := p.build.addEdge(s, t.text); err != nil {
				return t.fail(err)
			}
			p.at = append(p.at, t)
		}
	}
	return nil
}

// lastEdge returns the place of that edge of a cycle which is last in the text.
func (p *parser) lastEdge(cycle []string) token {
	in := make(map[[2]string]bool)
	for i := range len(cycle) - 1 {
		in[[2]string{cycle[i], cycle[i+1]}] = true
	}
	var at token
	for i, e := range p.build.graph.Edges {
		if in[[2]string{e.From, e.To}] {
			at = p.at[i]
		}
	}
	return at
}

func (p *parser) unexpected(missing string) error {
	if p.tok.text == "" {
		return p.tok.fail(errors.New(missing))
	}
	return p.tok.fail(fmt.Errorf("%s before %q", missing, p.tok.text))
}

type kind int

const (
	nameToken kind = iota + 1
	arrowToken
	commaToken
	semicolonToken
	lineEndToken
	textEndToken
)

type token struct {
	kind      kind
	text      string // "" for lineEndToken and textEndToken
	line, col int
}

func (t token) fail(err error) error { return &ParseError{t.line, t.col, err} }

// lexer cuts a text into tokens. To look ahead, copy it.
type lexer struct {
	text      string // that is not read yet
	line, col int
}

func (l *lexer) token() (token, error) {
	l.skip()
	t := token{line: l.line, col: l.col}
	switch {
	case l.text == "":
		t.kind = textEndToken
	case l.text[0] == '\n':
		t.kind = lineEndToken
		l.text, l.line, l.col = l.text[1:], l.line+1, 1
	case strings.HasPrefix(l.text, "->"):
		t.kind, t.text = arrowToken, l.take(2)
	case l.text[0] == '|':
		t.kind, t.text = arrowToken, l.take(1)
	case l.text[0] == ',':
		t.kind, t.text = commaToken, l.take(1)
	case l.text[0] == ';':
		t.kind, t.text = semicolonToken, l.take(1)
	default:
		n := l.nameLen()
		if n == 0 {
			r, _ := utf8.DecodeRuneInString(l.text)
			return t, t.fail(fmt.Errorf("%q is not part of a graph: write a -> b, c -> d", r))
		}
		if n > len("..")+2*nameBytesMax { // longer than a role with its port, and too long for an error
			return t, t.fail(CheckName(l.text[:n]))
		}
		t.kind, t.text = nameToken, l.take(n)
	}
	return t, nil
}

// take removes n bytes, all of them ASCII, from the text.
func (l *lexer) take(n int) string {
	s := l.text[:n]
	l.text, l.col = l.text[n:], l.col+n
	return s
}

// skip removes blanks and a comment.
func (l *lexer) skip() {
	rest := strings.TrimLeft(l.text, " \t\r")
	l.col += len(l.text) - len(rest)
	l.text = rest
	if strings.HasPrefix(rest, "#") {
		end := strings.IndexByte(rest, '\n')
		if end < 0 {
			end = len(rest)
		}
		l.text = rest[end:]
		l.col += utf8.RuneCountInString(rest[:end])
	}
}

// nameLen returns the length of the name that is next, with its dots, in bytes.
func (l *lexer) nameLen() int {
	for i, r := range l.text {
		if r != '.' && !isNameRune(r) || strings.HasPrefix(l.text[i:], "->") {
			return i
		}
	}
	return len(l.text)
}
