package stream

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/zeebo/xxh3"

	"weir/internal/base/wait"
)

// Dead letters of single lines. The letters of a batch leave in bundles. A bundle waits as one letter does, and its letters are given to
// InletConfig.Dead at the same time, so that a store can write them together.

const (
	// bundleLetters and bundleBytes end a bundle. With lettersMax bundles, 4096 letters of an inlet wait at most, each in a goroutine.
	bundleLetters = 256
	bundleBytes   = 256 << 10
	// linePath stands for the role in the path of a line's letter. The parts of a block have 0 there.
	linePath = 1
)

// FailedLine is a line of a record that no other attempt can help.
type FailedLine struct {
	Index  int               // among the lines of the record, from 0; the letter's ID follows from it
	Body   []byte            // without a newline; all of the body where the record is a file
	Header map[string]string // what the letter has besides the headers of the record, such as HeaderLine
	Err    error             // the reason; it should say which line it is about
}

// FailedLines is the reason of a Poison by which a [Sink] says that it has stored a block but for these lines. Each of them becomes a dead
// letter by itself. Their Err need not name the line: the letter's reason does.
type FailedLines []FailedLine

func (ls FailedLines) Error() string {
	if len(ls) == 0 {
		return "no line has failed"
	}
	return fmt.Sprintf("line %d of it: %v", ls[0].Index+1, ls[0].Err)
}

// bytes is the size of the lines with their newlines.
func (ls FailedLines) bytes() (n int) {
	for _, l := range ls {
		n += len(l.Body) + 1
	}
	return n
}

// poisonLines makes dead letters of the lines of record i that a sink has refused.
func (b *Batch) poisonLines(ctx context.Context, i int, ls FailedLines) {
	for _, l := range ls {
		l.Err = fmt.Errorf("%s: %w", l.name(b.At(i)), l.Err)
		if b.PoisonLine(ctx, i, l) != nil {
			return // the record is nacked
		}
	}
}

// name names a line by its number in the input, if at is the HeaderAt of lines that follow each other there. Else it quotes the line.
func (l FailedLine) name(at string) string {
	digits, file, _ := strings.Cut(at, " ")
	if first, err := strconv.ParseUint(digits, 10, 63); err == nil && first > 0 {
		return fmt.Sprintf("line %d of %s", first+uint64(l.Index), cmp.Or(file, "the input"))
	}
	return "the line " + excerpt(l.Body)
}

// PoisonLine makes a dead letter of one line of record i, which it copies. What the handler makes of the other lines goes on, and the
// record is acked when all its letters are kept. Call it once for a line. It blocks while too many letters wait.
//
// After an error the record is nacked, and the handler should leave it. Where there is no place for dead letters, that stops the run with
// l.Err and exit code 65.
func (b *Batch) PoisonLine(ctx context.Context, i int, l FailedLine) error {
	if b.whole != nil {
		return b.whole.PoisonLine(ctx, b.tapes[i].spoil(), l)
	}
	if b.aside {
		b.Nack(i, errAside)
		return errAside
	}
	if !b.in.letters.wanted() {
		err := &keptError{&ConfigError{l.Err}}
		b.Nack(i, err)
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	e, rec := b.emitters[i], b.Records[i]
	if e.closed {
		return ErrClosed
	}
	rec.Header = make(map[string]string, len(rec.Header)+len(l.Header))
	maps.Copy(rec.Header, b.Records[i].Header)
	maps.Copy(rec.Header, l.Header)
	switch whole := rec.IsFile() || len(l.Body) == len(rec.Body); {
	case whole && b.trailed: // the letter takes the record's place at the role that gathers
		b.Records[i].Header, e.nack = rec.Header, Poison(l.Err)
		return nil
	case !whole:
		rec.ID.Path, rec.ID.Sum = childPath(rec.ID.Path, linePath, l.Index, false), xxh3.Hash(l.Body)
	}
	rec.Body, rec.Key = bytes.Clone(l.Body), bytes.Clone(rec.Key)
	e.failed++
	b.bundle = append(b.bundle, lineLetter{b.letter(i, rec, l.Err), e})
	if b.bundled += len(l.Body); len(b.bundle) < bundleLetters && b.bundled < bundleBytes {
		return nil
	}
	return b.awaitBundle(ctx)
}

// lineLetter is the letter of a line. It has no trail: the outputs have the place of its record.
type lineLetter struct {
	*letter
	of *emitter // of its record, until the batch is settled
}

// takeBundle takes the letters out of the batch, and counts each as an output of its record. A record that is nacked makes its letters
// again, so these are dropped. The caller has mu.
func (b *Batch) takeBundle() []lineLetter {
	bundle := slices.DeleteFunc(b.bundle, func(l lineLetter) bool { return l.of.nack != nil })
	b.bundle, b.bundled = nil, 0
	for _, l := range bundle {
		atomic.AddInt32(&l.t.left, 1)
	}
	return bundle
}

// awaitBundle returns when the letters are kept. It cannot leave them to a goroutine, since a handler's context may end when the handler
// returns. The caller has mu, which it gives up meanwhile.
func (b *Batch) awaitBundle(ctx context.Context) (err error) {
	bundle := b.takeBundle()
	b.sending++
	b.mu.Unlock()
	if err = wait.Acquire(ctx, b.in.letters.waiting); err == nil {
		err = b.in.letters.postBundle(ctx, bundle)
		b.in.letters.leave()
	}
	b.mu.Lock()
	b.sending--
	for _, l := range bundle {
		if err != nil && !l.of.closed {
			l.of.nack = cmp.Or(l.of.nack, err)
		}
	}
	b.mu.Unlock()
	b.in.letters.releaseBundle(bundle)
	b.mu.Lock()
	return err
}

// flushBundle sends the last letters of a handler that has returned on their way. It waits only where too many letters wait.
func (b *Batch) flushBundle(ctx context.Context) {
	b.mu.Lock()
	d, bundle := &b.in.letters, b.takeBundle()
	b.mu.Unlock()
	if len(bundle) == 0 || wait.Acquire(ctx, d.waiting) != nil {
		return // never acked: the end of their links gives the records back
	}
	d.running.Go(func() { // ended by ctx or a place
		defer d.leave()
		if d.postBundle(ctx, bundle) == nil {
			d.releaseBundle(bundle)
		}
	})
}

// postBundle brings letters to their place: by the port dead in their order, and to a store all at once.
func (d *deadLetters) postBundle(ctx context.Context, bundle []lineLetter) error {
	inOrder := d.cfg.Outlet != nil && d.cfg.Outlet.carries(PortDead)
	errs := make([]error, len(bundle))
	var group sync.WaitGroup
	for k, l := range bundle {
		if inOrder {
			errs[k] = d.post(ctx, l.letter)
		} else {
			group.Go(func() { errs[k] = d.post(ctx, l.letter) }) // ended by ctx or a place
		}
	}
	group.Wait()
	return cmp.Or(errs...)
}

// releaseBundle counts letters as outputs of their records no longer.
func (d *deadLetters) releaseBundle(bundle []lineLetter) {
	acks := ackBatch{slabs: &d.cfg.Budget.slabs}
	for _, l := range bundle {
		acks.done(l.t)
	}
	acks.flush()
}

// blameTombstone has the tombstone of a block whose lines all failed say so, where it is the last of items. Then a merge makes no
// second letter.
func (e *emitter) blameTombstone(items []item) {
	if e.failed > 0 && !e.has && len(items) > 0 && uint64(e.failed) == e.b.Records[e.i].lines() {
		items[len(items)-1].at.tombstone = tombstoneLetter
	}
}
