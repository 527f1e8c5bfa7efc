package endpoint

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"weir/internal/base/fieldpath"
	"weir/internal/connector"
	"weir/internal/urltemplate"
	"weir/node/post"
	"weir/stream"
)

const (
	// failsMax is how many parts of a block may fail before the first one passes. Then the endpoint takes nothing now.
	failsMax = 32
	// memoBytesMax is how much a client remembers of unfinished blocks, in bytes. Forgetting costs requests.
	memoBytesMax = 32 << 20
	// resultBytes is what a remembered result costs besides its answer.
	resultBytes = 512
)

var newline = []byte{'\n'}

// Deliver gives a record to the endpoint, and its answers to keep, in their order. keep must not change them.
//
// A block that is refused is posted in halves, down to the lines that are refused alone: these are a stream.PoisonLines. Where the
// URL has fields, each line is a request. If the block has to come again, no part that is done with is posted again.
func (c *Client) Deliver(ctx context.Context, r *stream.Record, keep func(answer []byte) error) error {
	d := delivery{Client: c, r: r, keep: keep, last: r.Attempt >= c.cfg.Attempts}
	if c.url.HasFields() && !r.IsFile() && fieldpath.IsBlank(r.Body) {
		return nil
	}
	if isOneRequest(c.url, r) {
		answer, err := d.post(ctx, r.Body, "")
		if err != nil {
			return err
		}
		return keep(answer)
	}
	d.lines, d.done = bytes.Split(r.Body, newline), c.memo.take(r.ID)
	d.journal = stream.PartsOf(ctx, r)
	var err error
	if c.url.HasFields() {
		err = d.eachLine(ctx)
	} else {
		err = d.block(ctx)
	}
	if err != nil && !stream.IsPoison(err) {
		c.memo.put(r.ID, d.done)
	}
	return err
}

// isOneRequest reports whether a record cannot be taken apart into lines.
func isOneRequest(url *urltemplate.Template, r *stream.Record) bool {
	return r.IsFile() || !bytes.Contains(r.Body, newline) || url.HasFields() && urltemplate.IsMultilineDocument(r.Body)
}

// RejectFunc returns those of an endpoint: the lines that lack a field of its URL.
func RejectFunc(url string) connector.RejectFunc {
	t, err := urltemplate.Parse(url)
	if err != nil || !t.HasFields() { // An error is that of a variable without a value.
		return nil
	}
	return func(r *stream.Record) stream.FailedLines {
		check := func(body []byte) (err error) {
			if r.IsFile() || !fieldpath.IsBlank(body) {
				_, err = t.Expand(body)
			}
			return err
		}
		if isOneRequest(t, r) {
			return connector.RejectWholeRecord(func(r *stream.Record) error { return check(r.Body) })(r)
		}
		return connector.RejectLines(r, check)
	}
}

// DeliverBatch posts a record that the caller has made of so many lines, and returns the answer. The caller bisects a batch that fails.
// So only single lines are judged, and a doubtful outcome of several is a plain error.
func (c *Client) DeliverBatch(ctx context.Context, r *stream.Record, lines int) ([]byte, error) {
	d := delivery{Client: c, r: r, last: r.Attempt >= c.cfg.Attempts, mixed: lines > 1}
	return d.post(ctx, r.Body, "")
}

// delivery is one try at a record.
type delivery struct {
	*Client
	r     *stream.Record
	keep  func([]byte) error
	last  bool // attempt
	mixed bool // the record is a batch of several lines
	lines [][]byte
	done  *results
	made  int // requests

	journal *stream.Parts // It has answers that outlast this process.

	guilty *guilty // the first part that is to blame for what may be the endpoint's fault; so are its halves then, at once
}

// post makes one request. The first is paid for by the record, the others wait for the rate.
func (d *delivery) post(ctx context.Context, body []byte, part string) ([]byte, error) {
	u, err := d.url.Expand(body)
	if err != nil {
		return nil, stream.Poison(err)
	}
	if d.made++; d.made > 1 {
		if err := stream.Pace(ctx, 1); err != nil {
			return nil, err
		}
	}
	t := d.judge.Start(d.r.ID, part)
	again := t.again || d.r.Attempt > 1 && d.made == 1
	answer, err := d.cfg.Post(ctx, &Request{Record: d.r, Part: part, body: body, url: u, again: again})
	_, doubtful := err.(*AmbiguousError)
	switch {
	case err != nil && ctx.Err() != nil:
		err = context.Cause(ctx)
	case doubtful && d.mixed:
		err = errors.New(err.Error())
	case doubtful && d.guilty != nil:
		err = stream.Poison(&guilty{errors.New(err.Error()), d.guilty.sure})
	case err != nil && stream.ExitCode(err) == 0 && d.last && d.lines != nil:
		err = stream.Poison(&guilty{err, true})
	default:
		err = d.judge.Finish(t, d.last, err)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", d.name, err)
	}
	return answer, nil
}

// part posts the lines from lo to below hi, unless that was done before.
func (d *delivery) part(ctx context.Context, lo, hi int) ([]byte, error) {
	part := fmt.Sprintf("-%d-%d", lo, hi-1)
	if hi-lo == len(d.lines) {
		part = ""
	}
	res, known := d.done.of[part]
	if known {
		if res.discarded {
			d.r.Calls.Reuse()
		}
		return res.answer, res.err
	}
	if outs, found := d.journal.Find(lo, hi-lo); found && len(outs) == 1 {
		return outs[0].Body, nil
	}
	res.answer, res.err = d.post(ctx, bytes.Join(d.lines[lo:hi], newline), part)
	res.discarded = d.url.HasFields() && res.err == nil && d.journal == nil && !d.r.Calls.Redelivered()
	d.done.note(part, res)
	if res.err == nil && part != "" { // The inlet adds a whole record.
		d.journal.Add(lo, hi-lo, []stream.Out{{Body: res.answer}})
	}
	return res.answer, res.err
}

// block posts a block whole, or in parts as large as the endpoint takes them.
func (d *delivery) block(ctx context.Context) error {
	var refused post.Refused
	var why error // of d.guilty
	fails, passed := 0, false
	err := refused.Sift(d.lines, 0, nil, func(lo, hi int) error {
		answer, err := d.part(ctx, lo, hi)
		if err == nil {
			passed = true
			return d.keep(answer)
		}
		if g, ok := errors.AsType[*guilty](err); ok {
			d.guilty, why = cmp.Or(d.guilty, g), cmp.Or(why, err)
			if fails++; fails > failsMax && !passed {
				return errTakesNothing
			}
		}
		return err
	})
	switch nothing := errors.Is(err, errTakesNothing); {
	case (nothing || err == nil) && !passed && d.guilty != nil && !d.guilty.sure && len(d.lines) > fewMax:
		d.done = newResults() // so many lines are refused as all would be
		return stream.Defer(refusedAlone, errors.New(why.Error()))
	case nothing:
		return why
	}
	return cmp.Or(err, refused.Err())
}

var errTakesNothing = errors.New("each part of the block fails")

// eachLine makes a request of each line. One that has to come again holds up no other.
func (d *delivery) eachLine(ctx context.Context) error {
	var refused post.Refused
	var later error
	for i := range d.lines {
		if fieldpath.IsBlank(d.lines[i]) {
			continue
		}
		err := refused.Sift(d.lines[i:i+1], i, nil, func(int, int) error {
			answer, err := d.part(ctx, i, i+1)
			if err != nil || later != nil {
				return err
			}
			return d.keep(answer)
		})
		if err != nil && (d.cfg.Ordered || ctx.Err() != nil || stream.ExitCode(err) != 0 && !stream.IsDeferred(err)) {
			return err
		}
		later = cmp.Or(later, err)
	}
	return cmp.Or(later, refused.Err())
}

// result is how a request has ended.
type result struct {
	answer []byte
	err    error
	// discarded says that the request counts as repeated if its block is retried, which may happen on another node.
	discarded bool
}

// results are the parts of a block that are done with.
type results struct {
	of    map[string]result
	bytes int
}

func newResults() *results { return &results{of: make(map[string]result)} }

func (rs *results) note(part string, r result) {
	if size := len(r.answer) + resultBytes; (r.err == nil || stream.IsPoison(r.err)) && rs.bytes+size <= memoBytesMax {
		rs.of[part] = r
		rs.bytes += size
	}
}

// memo keeps the results of blocks that have to come again.
type memo struct {
	mu    sync.Mutex
	of    map[stream.ID]*results
	bytes int
}

// take takes the results of a block out; they may be empty.
func (m *memo) take(id stream.ID) *results {
	m.mu.Lock()
	defer m.mu.Unlock()
	rs := m.of[id]
	if rs == nil {
		return newResults()
	}
	delete(m.of, id)
	m.bytes -= rs.bytes
	return rs
}

func (m *memo) put(id stream.ID, rs *results) {
	if rs.bytes == 0 {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.of == nil || m.bytes+rs.bytes > memoBytesMax { // some of these were finished on other nodes
		m.of, m.bytes = make(map[stream.ID]*results), 0
	}
	m.of[id] = rs
	m.bytes += rs.bytes
}
