package worker

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"unicode/utf8"

	"weir/internal/base/jsonl"
	"weir/internal/base/pipereader"
	"weir/internal/brokermsg"
	"weir/stream"
)

// frameExtra is what an answer may hold besides its body, in bytes: a key and headers (at most 4 KiB
// each), written with escapes.
const frameExtra = 64 << 10

// newFrame makes the handler of a program that reads and prints JSON Lines.
func newFrame(p *program) *resident {
	s := newResident(p)
	s.jobRecords = WindowRecords / 4
	s.speak = func(c *child) dialect { return &frameChild{child: c} }
	return s
}

// request is a record as a frame program reads it. A record with parts has nothing else.
type request struct {
	ID      uint64 `json:"id"`
	Attempt int    `json:"attempt"`
	Last    *bool  `json:"last,omitempty"` // only with a Batch: whether the record ends one
	content
	Parts []part `json:"parts,omitempty"`
}

// part is a part of a record that the program merges.
type part struct {
	Role string `json:"role"` // that it came from
	content
}

// content is what a record has.
type content struct {
	Body   *string           `json:"body,omitempty"`
	Body64 []byte            `json:"body64,omitempty"` // where it is no UTF-8
	Key    *string           `json:"key,omitempty"`
	Key64  []byte            `json:"key64,omitempty"` // likewise
	Header map[string]string `json:"header,omitempty"`

	Header64 map[string][]byte `json:"header64,omitempty"` // those that are no UTF-8
}

// frameChild is the dialect of one process of a frame program.
type frameChild struct {
	*child
	in  bytes.Buffer // of put: the requests of a job
	out []byte       // of read: an answer, as far as it is there

	bodyMax atomic.Int64 // the greatest answerMax of the records so far
}

func (d *frameChild) put(_ context.Context, w io.Writer, j job) bool {
	d.in.Reset()
	enc := json.NewEncoder(&d.in)
	enc.SetEscapeHTML(false)
	for i := j.next; i < j.to; i++ {
		r := &j.records[i]
		d.bodyMax.Store(max(d.bodyMax.Load(), int64(d.s.answerMax(r))))
		q := request{ID: j.id + uint64(i-j.next), Attempt: r.Attempt}
		if d.s.batched {
			q.Last = new(i == len(j.records)-1)
		}
		if r.Parts == nil {
			q.content = contentOf(&r.Out)
		}
		for k := range r.Parts {
			q.Parts = append(q.Parts, part{r.Parts[k].From, contentOf(&r.Parts[k].Out)})
		}
		_ = enc.Encode(&q) // it can be encoded, and a buffer takes all
	}
	d.mu.Lock()
	if len(d.sent) > 0 && d.sent[0].id == j.id {
		d.wait(d.s.deadline)
	}
	d.mu.Unlock()
	_, err := w.Write(d.in.Bytes())
	if d.in.Cap() > outputKeepMax {
		d.in = bytes.Buffer{}
	}
	return err == nil // the process's end says more
}

func contentOf(o *stream.Out) (c content) {
	c.Header, c.Header64 = textsOrBytes(o.Header)
	c.Body, c.Body64 = textOrBytes(o.Body)
	if o.Key != nil {
		c.Key, c.Key64 = textOrBytes(o.Key)
	}
	return c
}

func textOrBytes(b []byte) (*string, []byte) {
	if !utf8.Valid(b) {
		return nil, b
	}
	s := string(b)
	return &s, nil
}

// textsOrBytes splits headers into those that are UTF-8 and the others.
func textsOrBytes(header map[string]string) (map[string]string, map[string][]byte) {
	var rest map[string][]byte
	for name, value := range header {
		if utf8.ValidString(value) {
			continue
		}
		if rest == nil {
			header, rest = maps.Clone(header), make(map[string][]byte)
		}
		delete(header, name)
		rest[name] = []byte(value)
	}
	return header, rest
}

func (d *frameChild) read(ctx context.Context, r *pipereader.Reader) {
	br := bufio.NewReaderSize(afterStderr{r, d.errs}, outputMin)
	for d.line(br) {
		if jsonl.IsBlank(d.out) {
			continue
		}
		a, err := parseAnswer(jsonl.Trim(d.out))
		if err == nil {
			err = d.take(ctx, a)
		}
		if err != nil {
			d.refuse(err)
			return
		}
		if cap(d.out) > outputKeepMax {
			d.out = nil
		}
	}
}

// afterStderr returns answers only when what the program wrote to stderr before them has been heard.
type afterStderr struct {
	answers io.Reader
	errs    *tail
}

func (r afterStderr) Read(p []byte) (int, error) {
	n, err := r.answers.Read(p)
	r.errs.catchUp()
	return n, err
}

// line reads an answer into out; false: there is none.
func (d *frameChild) line(br *bufio.Reader) bool {
	d.out = d.out[:0]
	for {
		part, err := br.ReadSlice('\n')
		d.out = append(d.out, part...)
		limit := 3*max(d.s.outputMax, int(d.bodyMax.Load())) + frameExtra // as much as json.dumps of Python makes of UTF-8
		switch {
		case len(d.out) > limit:
			d.refuse(fmt.Errorf("it is longer than %d bytes", limit))
			return false
		case err == nil:
			d.out = d.out[:len(d.out)-1]
			return true
		case err != bufio.ErrBufferFull:
			return false
		}
	}
}

// take carries out an answer. Its error says what is wrong with the answer.
func (d *frameChild) take(ctx context.Context, a *frameAnswer) error {
	d.mu.Lock()
	i := slices.IndexFunc(d.sent, func(j job) bool { return j.id == a.ID })
	if i < 0 {
		d.mu.Unlock()
		return fmt.Errorf("no record with id %d waits for an answer", a.ID)
	}
	j := d.sent[i]
	d.emitting = true
	d.mu.Unlock()
	ends := a.Done || a.Error != nil
	if ends {
		d.s.proven.Store(true)
	}
	var said errLines
	if ends && i == 0 {
		said = d.heard()
	}

	err := d.emit(ctx, &j, a)
	switch {
	case err != nil:
	case a.Error != nil:
		err = a.failure(d.s.name)
	case ends:
		err = d.s.handErrs(ctx, &said, j.record(), j.batch.To(j.next))
	}
	if err != nil {
		j.batch.Nack(j.next, err)
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	d.emitting = false
	if ends { // only we remove: i is still its place
		d.useful = d.useful || err == nil
		d.remove(i)
	}
	switch {
	case len(d.sent) == 0:
		d.wait(never)
	case i == 0:
		d.wait(d.s.deadline)
	}
	return nil
}

// emit hands on the output of an answer, if it has one.
func (d *frameChild) emit(ctx context.Context, j *job, a *frameAnswer) error {
	r := j.record()
	out := stream.Out{Body: a.Body64, Key: r.Key, Header: r.Header, Port: a.Port}
	switch {
	case a.Body != nil:
		out.Body = []byte(*a.Body)
	case a.Body64 == nil:
		return nil
	}
	if a.Key != nil {
		out.Key = []byte(*a.Key)
	}
	if a.Header != nil {
		out.Header = a.Header
		for name, value := range r.Header {
			if brokermsg.IsOriginHeader(name) {
				out.Header[name] = value
			}
		}
	}
	return emitCut(ctx, out, d.s.outputMax-1, j.batch.To(j.next))
}

// answerError is a failure that is known to concern one record, whatever others were sent with it.
type answerError string

func (e answerError) Error() string { return string(e) }

// failure is the error that an answer says.
func (a *frameAnswer) failure(name string) error {
	err := answerError(name + ": " + clip(*a.Error))
	switch {
	case a.Retry:
		return stream.Retry(0, err)
	case a.Poison:
		return stream.Poison(err)
	}
	return err
}

// clip is the beginning of what a program says, for an error.
func clip(s string) string {
	if len(s) <= tailShown {
		return s
	}
	return strings.ToValidUTF8(s[:tailShown], "") + "…"
}

// refuse kills the process for a line that is no answer. If the role had no answer yet, it is the wrong program.
func (d *frameChild) refuse(why error) {
	begin := d.out[:min(len(d.out), 80)]
	err := fmt.Errorf("%s printed a line that is no answer of mode: frame, and was killed: %w: %q", d.s.name, why, begin)
	if !d.s.proven.Load() {
		err = &stream.ConfigError{Err: err}
	}
	d.kill(err)
}

func (d *frameChild) late() error {
	if len(d.sent) == 0 { // answered at the last moment
		return nil
	}
	return fmt.Errorf("%s: gave no sign of the record it has had longest for %v, with %d unanswered, and was killed: raise "+
		"deadline if it is slow", d.s.name, d.s.deadline, len(d.sent))
}

func (d *frameChild) ended() error {
	if n := len(d.sent); n > 0 {
		return fmt.Errorf("%s: ended with %d of its records unanswered: in mode: frame it must read until its input ends", d.s.name, n)
	}
	return nil
}
