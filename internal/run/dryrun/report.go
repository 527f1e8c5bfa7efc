package dryrun

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"sort"
	"strings"
	"sync"
	"sync/atomic"

	"weir/internal/base/terminal"
	"weir/internal/plan"
	"weir/node"
	"weir/stream"
	"weir/topology"
)

// lineBytesMax is how much of a line is shown, as by weir peek.
const lineBytesMax = stream.PeekBytesMax

var newline = []byte{'\n'}

// Report is what a dry run has seen.
type Report struct {
	plan    *plan.Plan
	samples []*sample
	edges   map[topology.Edge]*listing
	letters map[string]*listing // by role
	moved   atomic.Bool         // Each record sets it.
}

func newReport(p *plan.Plan, limit int) *Report {
	r := &Report{plan: p, edges: make(map[topology.Edge]*listing), letters: make(map[string]*listing)}
	for _, role := range p.Roles() {
		for _, exit := range p.OutEdges(role) {
			r.edges[exit.Edge] = &listing{limit: limit}
		}
		r.letters[role] = &listing{limit: limit}
	}
	return r
}

// hooks have a node fill the report.
func (r *Report) hooks() *node.Hooks {
	return &node.Hooks{
		Hooks: stream.Hooks{
			Emitted: func(e topology.Edge, p stream.Peeked) {
				r.moved.Store(true)
				r.edges[e].add(p.ID.Seq, p.Out, "")
			},
			Watch:   func(stream.Event) {},
			Reached: func(string) {},
		},
		Letter: func(l stream.Letter) {
			r.moved.Store(true)
			r.letters[l.Role].add(l.Record.ID.Seq, l.Record.Out, "\n    "+strings.Join(strings.Fields(l.Reason), " "))
		},
		NoSync:  true,
		Elected: func(uint64) {},
		State:   func(node.StateSeen) {},
		Layout:  func(uint64, []topology.Link) {},
	}
}

// FailedRoles returns the roles that have made dead letters. Records that leave by a port dead are none.
func (r *Report) FailedRoles() []string {
	return slices.DeleteFunc(r.plan.Roles(), func(role string) bool { return r.letters[role].count == 0 })
}

// String lists the taps, the edges as the file has them, and the dead letters.
func (r *Report) String() string {
	var b strings.Builder
	for _, s := range r.samples {
		fmt.Fprintf(&b, "%s has read %s: %s\n", s.role, counted(s.lines), s.end)
	}
	graph, _ := r.plan.DeclaredGraph()
	for _, written := range graph.Edges {
		e := written
		if e.Port == "" {
			e.From = r.plan.StateOwner(e.From)
		}
		fmt.Fprintf(&b, "%s: %s", written, r.edges[e])
	}
	for _, role := range r.FailedRoles() {
		fmt.Fprintf(&b, "%s has failed on %s", role, r.letters[role])
	}
	return terminal.Sanitize(b.String())
}

// counted words a number of lines or files. A user of a dry run need not know of blocks, so both are called records.
func counted(n int) string {
	if n == 1 {
		return "1 record"
	}
	return fmt.Sprintf("%d records", n)
}

// A listing counts lines, and keeps the first ones in the order of the tap.
type listing struct {
	limit int

	mu    sync.Mutex
	count int
	first []entry
}

type entry struct {
	seq  uint64 // of the tap's record that it comes from
	text string
}

// add notes the lines of a record, each followed by a remark. A file counts as one line.
func (l *listing) add(seq uint64, out stream.Out, remark string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if out.IsFile() {
		out.Body = fmt.Appendf(nil, "(%s, %d bytes) %.60q", cmp.Or(out.Header["path"], "a file"), len(out.Body), out.Body)
	}
	at := sort.Search(len(l.first), func(i int) bool { return l.first[i].seq > seq })
	for line := range bytes.SplitSeq(out.Body, newline) {
		l.count++
		if at == l.limit {
			continue
		}
		text := string(line[:min(len(line), lineBytesMax)])
		if len(text) < len(line) {
			text += fmt.Sprintf("... (%d bytes)", len(line))
		}
		l.first = slices.Insert(l.first, at, entry{seq, text + remark})
		l.first = l.first[:min(len(l.first), l.limit)]
		at++
	}
}

func (l *listing) String() string {
	var b strings.Builder
	fmt.Fprintln(&b, counted(l.count))
	for _, e := range l.first {
		fmt.Fprintf(&b, "  %s\n", e.text)
	}
	if more := l.count - len(l.first); more > 0 {
		fmt.Fprintf(&b, "  ... and %d more\n", more)
	}
	return b.String()
}
