package topology

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// ParseError is an error in the text form of a graph, with its position.
type ParseError struct {
	Line, Col int // both start at 1; Col counts characters, not bytes
	Err       error
}

func (e *ParseError) Error() string {
	return fmt.Sprintf("graph line %d, column %d: %v", e.Line, e.Col, e.Err)
}

func (e *ParseError) Unwrap() error { return e.Err }

// Parse parses the text form of a graph, as written in a pipeline file. Any error is a *ParseError.
//
//	parser -> facebook, twitter -> merger -> db   # the comma binds tighter than the arrow
//	facebook.err -> errlog                        # a port: a named output of a role
//
// A chain ends at the end of the line or at a semicolon. An arrow or a comma at the end of a line or at the
// beginning of the next one continues the chain. "a | b" is the same as "a -> b".
func Parse(text string) (Graph, error) {
	p := parser{lex: lexer{input: text, line: 1, col: 1}, builder: New()}
	if err := p.parseGraph(); err != nil {
		return Graph{}, err
	}
	return p.builder.graph, nil
}

// parser is a recursive descent parser that adds the edges it finds to a Builder.
type parser struct {
	lex        lexer
	tok        token // the current token
	builder    *Builder
	edgeTokens []token // the token of each edge's target, for error positions
}

// advance reads the next token into p.tok. It skips newlines wherever the chain continues on a later line.
func (p *parser) advance() error {
	previous := p.tok
	tok, err := p.lex.nextToken()
	// A chain can end only after a name, so skip a newline that follows any other token.
	for err == nil && tok.kind == newlineToken && previous.kind != nameToken {
		tok, err = p.lex.nextToken()
	}
	if err == nil && tok.kind == newlineToken {
		err = p.skipLineContinuation(&tok)
	}
	p.tok = tok
	return err
}

// skipLineContinuation looks past the newline in tok, and past any further newlines. If an arrow or a comma comes next,
// the chain continues, and tok is replaced with that token. Otherwise nothing changes.
func (p *parser) skipLineContinuation(tok *token) error {
	lookahead := p.lex
	for {
		t, err := lookahead.nextToken()
		if err != nil {
			return err
		}
		if t.kind == arrowToken || t.kind == commaToken {
			p.lex, *tok = lookahead, t
		}
		if t.kind != newlineToken {
			return nil
		}
	}
}

// parseGraph parses all chains and validates the resulting graph. A cycle is reported at the edge that closes it. Any
// other error about the graph as a whole, such as that it is too large, is reported at the last edge.
func (p *parser) parseGraph() error {
	if err := p.advance(); err != nil {
		return err
	}
	for p.tok.kind != eofToken {
		if p.tok.kind == newlineToken || p.tok.kind == semicolonToken {
			if err := p.advance(); err != nil {
				return err
			}
			continue
		}
		if err := p.parseChain(); err != nil {
			return err
		}
	}
	g := p.builder.graph
	if len(g.Edges) == 0 {
		return p.tok.wrapError(errors.New("the graph is empty: write a -> b"))
	}
	err := g.Check()
	if err == nil {
		return nil
	}
	errToken := p.edgeTokens[len(p.edgeTokens)-1]
	if c, ok := errors.AsType[*cycleError](err); ok {
		errToken = p.lastEdgeOfCycle(c.roles)
	}
	return errToken.wrapError(err)
}

// parseChain parses one complete chain, such as "a, b -> c -> d".
func (p *parser) parseChain() error {
	first := p.tok
	from, err := p.parseNameList()
	if err != nil {
		return err
	}
	if p.tok.kind != arrowToken {
		return p.syntaxError("after " + first.text + " an arrow is missing")
	}
	for p.tok.kind == arrowToken {
		if err := p.advance(); err != nil {
			return err
		}
		to, err := p.parseNameList()
		if err != nil {
			return err
		}
		if err := p.addEdges(from, to); err != nil {
			return err
		}
		from = to
	}
	switch p.tok.kind {
	case newlineToken, semicolonToken, eofToken:
		return nil
	}
	return p.syntaxError("an arrow, a comma or the end of the line is missing")
}

// parseNameList parses a comma-separated list of names, such as "a, b".
func (p *parser) parseNameList() ([]token, error) {
	var names []token
	for {
		if p.tok.kind != nameToken {
			return nil, p.syntaxError("a role is missing")
		}
		names = append(names, p.tok)
		if err := p.advance(); err != nil {
			return nil, err
		}
		if p.tok.kind != commaToken {
			return names, nil
		}
		if err := p.advance(); err != nil {
			return nil, err
		}
	}
}

// addEdges adds an edge from each name in from to each name in to.
func (p *parser) addEdges(from, to []token) error {
	for _, t := range to {
		if role, _, ok := strings.Cut(t.text, "."); ok {
			return t.wrapError(fmt.Errorf("an edge cannot lead to a port: lead it to %s, and begin a line with %s", role, t.text))
		}
		if err := CheckName(t.text); err != nil {
			return t.wrapError(err)
		}
	}
	for _, f := range from {
		source, err := parseOutputPort(f.text)
		if err != nil {
			return f.wrapError(err)
		}
		for _, t := range to {
			if err := p.builder.addEdge(source, t.text); err != nil {
				return t.wrapError(err)
			}
			p.edgeTokens = append(p.edgeTokens, t)
		}
	}
	return nil
}

// lastEdgeOfCycle returns the target token of the cycle's edge that appears last in the text.
func (p *parser) lastEdgeOfCycle(cycle []string) token {
	inCycle := make(map[[2]string]bool)
	for i := range len(cycle) - 1 {
		inCycle[[2]string{cycle[i], cycle[i+1]}] = true
	}
	var last token
	for i, e := range p.builder.graph.Edges {
		if inCycle[[2]string{e.From, e.To}] {
			last = p.edgeTokens[i]
		}
	}
	return last
}

// syntaxError returns an error at the current token. message says what is missing there.
func (p *parser) syntaxError(message string) error {
	if p.tok.text == "" {
		return p.tok.wrapError(errors.New(message))
	}
	return p.tok.wrapError(fmt.Errorf("%s before %q", message, p.tok.text))
}

type tokenKind int

const (
	nameToken tokenKind = iota + 1
	arrowToken
	commaToken
	semicolonToken
	newlineToken
	eofToken
)

type token struct {
	kind      tokenKind
	text      string // empty for newlineToken and eofToken
	line, col int
}

// wrapError wraps err in a ParseError at the token's position.
func (t token) wrapError(err error) error { return &ParseError{t.line, t.col, err} }

// lexer splits the input into tokens. To look ahead, copy the lexer.
type lexer struct {
	input     string // the unread remainder
	line, col int
}

func (l *lexer) nextToken() (token, error) {
	l.skipSpaceAndComment()
	t := token{line: l.line, col: l.col}
	switch {
	case l.input == "":
		t.kind = eofToken
	case l.input[0] == '\n':
		t.kind = newlineToken
		l.input, l.line, l.col = l.input[1:], l.line+1, 1
	case strings.HasPrefix(l.input, "->"):
		t.kind, t.text = arrowToken, l.consume(2)
	case l.input[0] == '|':
		t.kind, t.text = arrowToken, l.consume(1)
	case l.input[0] == ',':
		t.kind, t.text = commaToken, l.consume(1)
	case l.input[0] == ';':
		t.kind, t.text = semicolonToken, l.consume(1)
	default:
		n := l.nameLen()
		if n == 0 {
			r, _ := utf8.DecodeRuneInString(l.input)
			return t, t.wrapError(fmt.Errorf("%q is not part of a graph: write a -> b, c -> d", r))
		}
		// The text is longer than any valid ROLE.PORT. Reject it here, so that later errors need not quote all of it.
		if n > len("..")+2*maxNameBytes {
			return t, t.wrapError(CheckName(l.input[:n]))
		}
		t.kind, t.text = nameToken, l.consume(n)
	}
	return t, nil
}

// consume removes and returns the next n bytes of the input, which must be ASCII.
func (l *lexer) consume(n int) string {
	s := l.input[:n]
	l.input, l.col = l.input[n:], l.col+n
	return s
}

// skipSpaceAndComment skips whitespace and a comment, but not the newline that follows them.
func (l *lexer) skipSpaceAndComment() {
	rest := strings.TrimLeft(l.input, " \t\r")
	l.col += len(l.input) - len(rest)
	l.input = rest
	if strings.HasPrefix(rest, "#") {
		end := strings.IndexByte(rest, '\n')
		if end < 0 {
			end = len(rest)
		}
		l.input = rest[end:]
		l.col += utf8.RuneCountInString(rest[:end])
	}
}

// nameLen returns the length in bytes of the name at the start of the input, including any dots.
func (l *lexer) nameLen() int {
	for i, r := range l.input {
		if r != '.' && !isNameRune(r) || strings.HasPrefix(l.input[i:], "->") {
			return i
		}
	}
	return len(l.input)
}
