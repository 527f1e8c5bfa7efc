// Package pattern has regular expressions whose search ends with a context. A search costs the size of the pattern times that of the
// text, which can be minutes. Package regexp can only be stopped through a reader, which is slower, so only costly searches use one.
//
// A Matcher is the fast way to search.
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
	// stepsMax is the most that a search may cost without a look at its context: about a tenth of a second.
	stepsMax = 1 << 23
	// weightMax bounds the memory of a pattern and of its search, which is some 200 bytes for each unit of weight.
	weightMax = 1 << 19
)

// ErrLarge says that a pattern would take too much memory.
var ErrLarge = errors.New("the regex is too large: use fewer groups or smaller counts")

// A Pattern is safe for concurrent use.
type Pattern struct {
	*regexp.Regexp
	weight  int64           // the most steps for a byte of text
	program func() *program // compiles at the first call
}

// Compile returns ErrLarge or a *syntax.Error for a bad pattern.
func Compile(text string) (*Pattern, error) {
	tree, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return nil, err
	}
	weight := size(tree) * int64(1+tree.MaxCap()/16) // Each thread of a search copies all groups.
	if weight > weightMax {
		return nil, ErrLarge
	}
	re, err := regexp.Compile(text)
	return &Pattern{re, weight, sync.OnceValue(func() *program { return newProgram(tree) })}, err
}

// size is about the number of instructions of a pattern.
func size(tree *syntax.Regexp) int64 {
	if tree.Op == syntax.OpLiteral {
		return int64(len(tree.Rune))
	}
	n := int64(1)
	for _, sub := range tree.Sub {
		n += size(sub)
	}
	if tree.Op == syntax.OpRepeat {
		n *= int64(max(tree.Min, tree.Max, 1))
	}
	return n
}

// IsCheap reports whether a search of so many bytes ends soon, whatever they are.
func (p *Pattern) IsCheap(length int64) bool {
	return length <= stepsMax && length*p.weight <= stepsMax
}

// Search is FindSubmatchIndex, and ends with the error of ctx.
func (p *Pattern) Search(ctx context.Context, text []byte) ([]int, error) {
	if p.IsCheap(int64(len(text))) {
		return p.FindSubmatchIndex(text), nil
	}
	at := p.FindReaderSubmatchIndex(reader{bytes.NewReader(text), ctx.Err})
	return at, ctx.Err()
}

// reader gives characters until ended returns an error.
type reader struct {
	text  *bytes.Reader
	ended func() error
}

func (r reader) ReadRune() (rune, int, error) {
	if err := r.ended(); err != nil {
		return 0, 0, err
	}
	return r.text.ReadRune()
}
