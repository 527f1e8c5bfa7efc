package dryrun

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"sort"
	"strings"
	"sync"
	"sync/atomic"

	"weir/internal/assemble"
	"weir/internal/base/terminal"
	"weir/internal/plan"
	"weir/internal/record/docbuffer"
	"weir/internal/record/fileref"
	"weir/node"
	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

// maxLineBytes is how much of each line is shown. `weir peek`, which shows the records on a live edge, has the same limit.
const maxLineBytes = datapath.PeekBytesMax

var newline = []byte{'\n'}

// Report holds the results of `weir run --dry`: how much each tap read, the first lines on each edge, and the dead
// letters of each role. The node fills it through hooks while the pipeline runs.
type Report struct {
	plan        *plan.Plan
	tapSamples  []*tapSample // for each tap, how much it has read and why it stopped
	edges       map[topology.Edge]*linePreview
	deadLetters map[string]*linePreview    // by role
	requests    map[string]*requestPreview // by role; nil for a role without the key body
	// progressed is set by every emitted record and dead letter. The dry run periodically checks and clears it, to notice
	// when the pipeline only retries without getting anywhere.
	progressed atomic.Bool
}

func newReport(p *plan.Plan, limit int) *Report {
	r := &Report{plan: p, edges: make(map[topology.Edge]*linePreview), deadLetters: make(map[string]*linePreview)}
	r.requests = make(map[string]*requestPreview)
	for _, role := range p.Roles() {
		r.requests[role] = newRequestPreview(p.File(), role, limit)
		for _, out := range p.OutEdges(role) {
			r.edges[out.Edge] = &linePreview{limit: limit}
		}
		r.deadLetters[role] = &linePreview{limit: limit}
	}
	return r
}

// hooks returns the callbacks through which the node fills the report. Emitted gets a copy of each record that is sent
// along an edge, and Letter gets each dead letter. The other callbacks do nothing.
func (r *Report) hooks(ctx context.Context) *node.Hooks {
	return &node.Hooks{
		Hooks: datapath.Hooks{
			Emitted: func(e topology.Edge, p datapath.Peeked) {
				r.progressed.Store(true)
				p.Out = withRowsAsLines(p.Out)
				r.edges[e].add(p.ID.Seq, p.Out, "")
				if requests := r.requests[e.To]; requests != nil {
					requests.addInput(ctx, p)
				}
			},
			Watch:   func(datapath.Event) {},
			Reached: func(string) {},
		},
		Letter: func(l stream.Letter) {
			r.progressed.Store(true)
			r.deadLetters[l.Role].add(l.Record.ID.Seq, withRowsAsLines(l.Record.Out), "\n    "+strings.Join(strings.Fields(l.Reason), " "))
		},
		NoSync:  true, // The node's files are temporary, so skip fsync.
		Elected: func(uint64) {},
		State:   func(node.StateSeen) {},
		Layout:  func(uint64, []topology.Link) {},
	}
}

// withRowsAsLines returns the form in which the report shows a record.
func withRowsAsLines(record stream.Out) stream.Out {
	if record.Buffers == nil {
		record.Body, record.Header, record.Buffers = docbuffer.Unpack(record.Body, record.Header)
	}
	if record.Buffers != nil {
		record.Body, record.Buffers = docbuffer.AppendSummary(nil, record.Body, record.Buffers), nil
	}
	lines, err := assemble.AsLines(record)
	if err != nil {
		lines.Body = []byte("(" + err.Error() + ")")
	}
	return lines
}

// FailedRoles returns the roles that produced dead letters. Records that a role sends along an edge from its `dead`
// port do not count.
func (r *Report) FailedRoles() []string {
	return slices.DeleteFunc(r.plan.Roles(), func(role string) bool { return r.deadLetters[role].count == 0 })
}

// String formats the report: first the taps, then the edges as the file declares them, then the requests, the skipped
// roles and the dead letters.
func (r *Report) String() string {
	var b strings.Builder
	for _, s := range r.tapSamples {
		fmt.Fprintf(&b, "%s has read %s: %s\n", s.role, formatRecordCount(s.lines), s.stopReason)
	}
	graph, _ := r.plan.DeclaredGraph()
	for _, declared := range graph.Edges {
		e := declared
		if e.Port == "" {
			// The plan splits an aggregate into two roles: one computes partial results, and a second merges them and emits the
			// output. StateOwner returns that second role. For any other role, it returns the name unchanged.
			e.From = r.plan.StateOwner(e.From)
		}
		fmt.Fprintf(&b, "%s: %s", declared, r.edges[e])
	}
	for _, role := range r.plan.Roles() {
		if requests := r.requests[role]; requests != nil {
			fmt.Fprintf(&b, "the requests of %s: %s", role, requests)
		}
		if r.plan.File().Roles[role].NonIdempotent() {
			fmt.Fprintf(&b, "%s was not called, because it has idempotent: false\n", role)
		}
	}
	for _, role := range r.FailedRoles() {
		fmt.Fprintf(&b, "%s has failed on %s", role, r.deadLetters[role])
	}
	return terminal.Sanitize(b.String())
}

// formatRecordCount formats a number of lines or files as "N records". The report calls each line a record even if it
// travels in a block, because the user of a dry run need not know about blocks.
func formatRecordCount(n int) string {
	if n == 1 {
		return "1 record"
	}
	return fmt.Sprintf("%d records", n)
}

// linePreview counts lines, and retains the first limit of them in the order in which the tap read them.
type linePreview struct {
	limit int

	mu         sync.Mutex
	count      int
	firstLines []previewLine
}

type previewLine struct {
	seq  uint64 // sequence number of the source record that the line derives from
	text string
}

// add counts the lines of a record. It retains those that are among the first limit lines, each followed by suffix. A
// record that is a whole file counts as one line.
func (p *linePreview) add(seq uint64, record stream.Out, suffix string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if ref, ok := fileref.Of(record.Header); ok {
		record.Body = fmt.Appendf(nil, "(%s, %d bytes)", fileref.Describe(record.Header), ref.Size)
	} else if record.IsFile() {
		record.Body = fmt.Appendf(nil, "(%s, %d bytes) %.60q", cmp.Or(fileref.Describe(record.Header), "a file"), len(record.Body), record.Body)
	}
	pos := sort.Search(len(p.firstLines), func(i int) bool { return p.firstLines[i].seq > seq })
	for line := range bytes.SplitSeq(record.Body, newline) {
		p.count++
		if pos == p.limit {
			continue
		}
		text := string(line[:min(len(line), maxLineBytes)])
		if len(text) < len(line) {
			text += fmt.Sprintf("... (%d bytes)", len(line))
		}
		p.firstLines = slices.Insert(p.firstLines, pos, previewLine{seq, text + suffix})
		p.firstLines = p.firstLines[:min(len(p.firstLines), p.limit)]
		pos++
	}
}

func (p *linePreview) String() string {
	var b strings.Builder
	fmt.Fprintln(&b, formatRecordCount(p.count))
	for _, e := range p.firstLines {
		fmt.Fprintf(&b, "  %s\n", e.text)
	}
	if more := p.count - len(p.firstLines); more > 0 {
		fmt.Fprintf(&b, "  ... and %d more\n", more)
	}
	return b.String()
}
