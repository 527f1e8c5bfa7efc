package letters

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/brokermsg"
	"weir/internal/jobs"
	"weir/internal/step"
	"weir/node/api"
	"weir/node/dead"
	"weir/node/runner"
	"weir/stream"
)

const (
	// notesMax is how many reasons a replay gives for letters that were not replayed.
	notesMax = 10
	// headersMax and headerBytesMax are the limits of stream.Out.
	headersMax, headerBytesMax = 32, 4 << 10
)

// replay sends letters of this node through their roles again. It drops a letter when the record is acked end to end. If the record
// fails again, that makes a new letter.
type replay struct {
	ls      *Letters
	tickets map[string]dead.Ticket // of interrupted replays
	wake    chan struct{}          // a flag: acked is not empty

	mu    sync.Mutex
	out   api.Replayed
	acked []string
	spent []string // the parts of the forks that are acked
}

// answerReplay replays letters of this node, and tells its progress, until all are acked or the caller has gone.
func (ls *Letters) answerReplay(ctx context.Context, in json.RawMessage, tell func(any) error) error {
	var q selection
	if err := json.Unmarshal(in, &q); err != nil {
		return err
	}
	if ls.Store == nil {
		return tell(api.Replayed{})
	}
	locked, busy, err := ls.lock(q, func(dead.Letter) bool { return true })
	if err != nil {
		return err
	}
	defer ls.unlock(locked)
	taken, elsewhere, err := ls.take(ctx, locked)
	if err != nil {
		return err
	}
	tickets, err := ls.Store.Tickets()
	if err != nil {
		return err
	}
	r := &replay{ls: ls, tickets: tickets, wake: make(chan struct{}, 1)}
	busy += elsewhere
	r.out.Of = busy
	for _, l := range taken {
		r.out.Of += l.count()
	}
	if busy > 0 {
		r.note("%d are being replayed or dropped already", busy)
	}
	if err := tell(r.progress()); err != nil { // the caller learns the total even if this node ends soon
		return err
	}
	roles, forks := make(map[runner.Key][]string), make(map[string][]lockedLetter)
	for _, l := range taken {
		if l.fork != "" {
			forks[l.role.Pipeline] = append(forks[l.role.Pipeline], l)
		} else {
			roles[l.role] = append(roles[l.role], l.id)
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var group sync.WaitGroup
	for _, key := range slices.SortedFunc(maps.Keys(roles), runner.Key.Compare) {
		group.Go(func() { r.run(ctx, key, roles[key]) }) // ended by ctx, or when all are acked
	}
	for _, pipeline := range slices.Sorted(maps.Keys(forks)) {
		group.Go(func() { r.runForks(ctx, pipeline, forks[pipeline]) }) // likewise
	}
	finished := make(chan struct{})
	go func() { // ended by the end of the group
		defer close(finished)
		group.Wait()
	}()
	tick := time.Tick(api.TellEvery)
	for {
		select {
		case <-r.wake:
			r.drop()
		case <-tick:
			if err := tell(r.progress()); err != nil {
				cancel() // the caller has gone
				<-finished
				r.drop()
				return err
			}
		case <-finished:
			r.drop()
			ls.catchUpBriefly(ctx) // this node may end right after the replay
			return tell(r.progress())
		}
	}
}

// run replays the letters of one role.
func (r *replay) run(ctx context.Context, key runner.Key, ids []string) {
	p, _ := r.ls.State().Pipeline(key.Pipeline)
	ids = slices.DeleteFunc(ids, func(id string) bool { return ctx.Err() != nil || !r.replayable(id, p.RecordMax) })
	if role, _ := p.Role(key.Role); step.KindOfRole(role).Stateful { // Its result depends on the order of its lines.
		r.sortByLine(ids)
	}
	r.inject(ctx, key, ids, func(lr *letterReader) stream.Reader { return lr })
}

// inject sends a record for each of the letters. reader may wrap what reads these.
func (r *replay) inject(ctx context.Context, key runner.Key, ids []string, reader func(*letterReader) stream.Reader) {
	resumable := make(map[uint64]bool)
	for _, t := range r.tickets {
		resumable[t.Source] = true
	}
	var sources []stream.ID
	for _, g := range generationsOf(ids, r.tickets) {
		in := &runner.Injection{Pipeline: key.Pipeline, Role: key.Role, ID: g.id, Partial: g.partial, Resumable: &resumable}
		lr := &letterReader{r: r, in: in, generation: g}
		in.Reader = reader(lr)
		err := r.ls.Runner.Inject(ctx, in)
		r.drop()
		if err == nil && !g.partial && lr.next == len(g.ids) {
			r.ls.Runner.Replayed(in)
		}
		if in.Port != "" { // It has begun.
			sources = append(sources, in.ID)
		}
		if ctx.Err() != nil {
			break
		}
		if err != nil {
			r.note("%s/%s: %v", key.Pipeline, key.Role, err)
			break
		}
	}
	for _, id := range sources {
		again := r.ls.Of(context.WithoutCancel(ctx), id)
		r.mu.Lock()
		r.out.Again += again
		r.mu.Unlock()
	}
}

// sortByLine puts letters in the order of their files and lines, where they have these. Those of one block were stored in any order.
func (r *replay) sortByLine(ids []string) {
	places := make(map[string]string, len(ids))
	for _, id := range ids {
		_, c, _ := r.ls.Store.Get(id) // The reader meets an error again.
		line, file, _ := strings.Cut(c.Header[stream.HeaderAt], " ")
		places[id] = fmt.Sprintf("%s\x00%20s", file, line)
	}
	slices.SortStableFunc(ids, func(a, b string) int { return strings.Compare(places[a], places[b]) })
}

// replayable reports whether a letter can be sent, and notes why not.
func (r *replay) replayable(id string, recordMax int) bool {
	l, c, err := r.ls.Store.Get(id)
	switch {
	case errors.Is(err, dead.ErrNone):
	case err != nil:
		r.note("letter %s: %v", id, err)
	case l.Port != "":
		r.note("letter %s came out of role %s by port %s, where no edge starts: there is no role to replay it into", id, l.Role, l.Port)
	case c.Header[jobs.HeaderJob] != "": // roles drop the records of a job that has ended
		r.note("letter %s is of a job: run weir jobs retry %s, and drop the letter", id, c.Header[jobs.HeaderJob])
	case len(c.Body) > cmp.Or(max(recordMax, 0), stream.RecordBytesMax):
		r.note("letter %s has %d bytes, more than a record of the pipeline may have: raise record-max", id, len(c.Body))
	default:
		return true
	}
	return false
}

// drop drops the letters whose records are acked.
func (r *replay) drop() {
	r.mu.Lock()
	ids, parts := r.acked, r.spent
	r.acked, r.spent = nil, nil
	r.mu.Unlock()
	if len(ids) == 0 {
		return
	}
	if _, err := r.ls.retire(slices.Concat(ids, parts)); err != nil {
		r.note("%d were replayed and are still there: %v", len(ids), err)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.out.Letters += len(ids)
}

func (r *replay) progress() api.Replayed {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := r.out
	out.Notes = slices.Clone(out.Notes)
	return out
}

func (r *replay) note(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.out.Notes) < notesMax {
		r.out.Notes = append(r.out.Notes, fmt.Sprintf(format, args...))
	}
}

// letterReader reads the records of a generation. A position is an index into ids, and equals the record's seq.
type letterReader struct {
	*generation
	r    *replay
	in   *runner.Injection
	next int
}

func (lr *letterReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	at, store := lr.next, lr.r.ls.Store
	if at == len(lr.ids) {
		return stream.Out{}, nil, io.EOF
	}
	if ctx.Err() != nil {
		return stream.Out{}, nil, context.Cause(ctx)
	}
	if lr.id == (stream.ID{}) && at%groupLetters == 0 {
		first := dead.Ticket{Source: lr.in.ID.Source, Gen: lr.in.ID.Gen, Seq: uint64(at)}
		if err := store.Issue(first, lr.ids[at:min(at+groupLetters, len(lr.ids))]); err != nil {
			return stream.Out{}, nil, err
		}
	}
	lr.next++
	out, position := stream.Out{Port: lr.in.Port}, binary.AppendUvarint(nil, uint64(at))
	if lr.ids[at] == "" {
		return out, position, stream.ErrGap
	}
	l, c, err := store.Get(lr.ids[at])
	if errors.Is(err, dead.ErrNone) { // Another node has retired it meanwhile.
		lr.ids[at] = ""
		return out, position, stream.ErrGap
	}
	return stream.Out{Body: c.Body, Key: c.Key, Header: withID(c.Header, l.ID), Port: lr.in.Port}, position, err
}

// withID adds the letter's id to the headers if there is room.
func withID(h map[string]string, id string) map[string]string {
	bytes := len(brokermsg.HeaderDeadLetterID) + len(id)
	for k, v := range h {
		bytes += len(k) + len(v)
	}
	if _, has := h[brokermsg.HeaderDeadLetterID]; !has && (len(h) >= headersMax || bytes > headerBytesMax) {
		return h
	}
	with := make(map[string]string, len(h)+1)
	maps.Copy(with, h)
	with[brokermsg.HeaderDeadLetterID] = id
	return with
}

func (lr *letterReader) Done(m stream.Position, _ error) {
	at, _ := binary.Uvarint(m)
	if lr.ids[at] == "" {
		return
	}
	lr.r.mu.Lock()
	lr.r.acked = append(lr.r.acked, lr.ids[at])
	lr.r.mu.Unlock()
	wait.Notify(lr.r.wake)
}

func (lr *letterReader) Close() error { return nil }
