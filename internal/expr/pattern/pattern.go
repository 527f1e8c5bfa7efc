// Package pattern provides regular expressions whose searches can be canceled through a context. weir's built-in jq and
// parse roles use it to run patterns that users supply.
//
// The cost of a search is measured in steps, each of which applies one instruction of the pattern to one byte of the
// text. At worst, that is the size of the pattern times the length of the text, which can amount to minutes. Package
// regexp can be interrupted only through an io.RuneReader, which is slower, so only costly searches use one.
//
// Pattern.Search always uses package regexp. The type Matcher first tries this package's own backtracking engine.
// Without that, a run that parses an access log with a regex of eight groups takes 2.6 times as long.
package pattern

import (
	"bytes"
	"context"
	"errors"
	"regexp"
	"regexp/syntax"
	"sync"
)

const (
	// maxUncheckedSteps is the most work that a search may do without checking its context: about a tenth of a second.
	maxUncheckedSteps = 1 << 23
	// maxStepsPerByte limits Pattern.stepsPerByte, and thereby the memory of a pattern and its search, which is about 200
	// bytes for each such step.
	maxStepsPerByte = 1 << 19
)

// ErrLarge reports a pattern that would take too much memory.
var ErrLarge = errors.New("the regex is too large: use fewer groups or smaller counts")

// A Pattern is a compiled regular expression with an estimate of its cost. It is safe for concurrent use.
type Pattern struct {
	*regexp.Regexp
	stepsPerByte    int64 // the worst-case number of steps for each byte of text
	hasWordBoundary bool
	getProgram      func() *program // compiles the pattern for the backtracking engine on first use; returns nil if it is unsuitable
}

// Compile compiles a pattern in the syntax of package regexp, WithUnicodeClasses. Any error is ErrLarge or a *syntax.Error.
func Compile(text string) (*Pattern, error) {
	text, err := WithUnicodeClasses(text)
	if err != nil {
		return nil, err
	}
	tree, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return nil, err
	}
	// Package regexp copies the positions of all capture groups for each alternative that it tracks. Count every 16 groups as
	// one more step for each instruction.
	stepsPerByte := estimateSize(tree) * int64(1+tree.MaxCap()/16)
	if stepsPerByte > maxStepsPerByte {
		return nil, ErrLarge
	}
	re, err := regexp.Compile(text)
	return &Pattern{re, stepsPerByte, hasWordBoundary(tree), sync.OnceValue(func() *program { return newProgram(tree) })}, err
}

// estimateSize returns the approximate number of instructions in a pattern.
func estimateSize(tree *syntax.Regexp) int64 {
	if tree.Op == syntax.OpLiteral {
		return int64(len(tree.Rune))
	}
	n := int64(1)
	for _, sub := range tree.Sub {
		n += estimateSize(sub)
	}
	if tree.Op == syntax.OpRepeat {
		n *= int64(max(tree.Min, tree.Max, 1))
	}
	return n
}

// IsCheap reports whether searching any text of the given length in bytes is fast enough not to need cancellation.
func (p *Pattern) IsCheap(length int64) bool {
	return length <= maxUncheckedSteps && length*p.stepsPerByte <= maxUncheckedSteps
}

// Search is like FindSubmatchIndex, but a costly search stops and returns ctx.Err() when ctx ends.
func (p *Pattern) Search(ctx context.Context, text []byte) ([]int, error) {
	if p.IsCheap(int64(len(text))) {
		return p.FindSubmatchIndex(text), nil
	}
	match := p.FindReaderSubmatchIndex(cancelableReader{bytes.NewReader(text), ctx.Err})
	return match, ctx.Err()
}

// A cancelableReader is an io.RuneReader that fails as soon as ctxErr returns an error.
type cancelableReader struct {
	text   *bytes.Reader
	ctxErr func() error
}

func (r cancelableReader) ReadRune() (rune, int, error) {
	if err := r.ctxErr(); err != nil {
		return 0, 0, err
	}
	return r.text.ReadRune()
}
