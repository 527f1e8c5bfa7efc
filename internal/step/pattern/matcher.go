package pattern

import "context"

// A Matcher searches for one pattern. It is for one goroutine, and each search overwrites the result of the last.
type Matcher struct {
	pattern *Pattern
}

// Matcher returns a new Matcher.
func (p *Pattern) Matcher() *Matcher { return &Matcher{pattern: p} }

// Find is FindSubmatchIndex, and ends with the error of ctx.
func (m *Matcher) Find(ctx context.Context, text []byte) ([]int, error) {
	return m.pattern.Search(ctx, text)
}

// FindAll is FindAllSubmatchIndex with the matches in one slice, 2*(NumSubexp()+1) indexes each. It cannot be stopped.
func (m *Matcher) FindAll(text []byte) []int {
	var all []int
	for _, at := range m.pattern.FindAllSubmatchIndex(text, -1) {
		all = append(all, at...)
	}
	return all
}
