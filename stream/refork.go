package stream

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/zeebo/xxh3"

	"weir/internal/base/wait"
	"weir/stream/wire"
)

// The replay of a fork. The dead letter of a branch has its trail. A merge that gives a fork up for such a letter, or for its Timeout,
// stores the other parts with theirs. These pieces together fill all places of the fork. So a replay sends each to its role as a record of
// one new root, and the merges gather them as they would have the first time.

// headerFrom brings a replayed part's Record.From to its merge, since its link starts at no role.
const headerFrom = "weir-from"

// fromFork returns the trail from its outermost fork on, or nil if it has none. A replay is a source of its own, so it has no place in
// the order of the first one.
func (t trail) fromFork() trail {
	for rest := t.steps(); len(rest) > 0; _, rest = rest.next() {
		if rest[0] == stepFork && len(rest) > 8 {
			return append(trail{t.tombstone()}, rest...)
		}
	}
	return nil
}

// flat returns the steps of a trail without the IDs of its forks, and the number of these.
func (t trail) flat() (all steps, forks int) {
	for rest := t.steps(); len(rest) > 0; {
		if rest[0] == stepFork && len(rest) > 8 {
			rest = rest[9:]
			forks++
			continue
		}
		var step uint64
		step, rest = rest.next()
		all = binary.AppendUvarint(all, step)
	}
	return all, forks
}

// forkName is the same for all pieces of one fork. t comes from fromFork, so the digests that follow the ID tell the attempt and the way.
func forkName(id ID, t trail) string {
	rest := t.steps()[9:]
	for len(rest) > 0 {
		step, after := rest.next()
		if !isDigest(step) {
			break
		}
		rest = after
	}
	return fmt.Sprintf("%016x-%016x-%d-%016x", id.Source, id.Gen, id.Seq, xxh3.Hash(t[1:len(t)-len(rest)]))
}

// place gives a letter the name of its fork and its place there, if it is within a fork.
func (l *Letter) place(t trail) {
	l.Trail = t.fromFork()
	if l.Trail != nil {
		l.Fork = forkName(l.Record.ID, l.Trail)
	}
}

// Forks returns how many forks within each other the letter is in.
func (l Letter) Forks() int {
	_, forks := trail(l.Trail).flat()
	return forks
}

// CompleteFork returns the indices of those pieces that fill each place of their fork once, or nil if a place stays empty. Of two
// attempts for a place, the later piece counts.
func CompleteFork(pieces []Letter) (indices []int) {
	var x group
	for i := range pieces {
		if len(pieces[i].Trail) > 0 {
			all, _ := trail(pieces[i].Trail).flat()
			x.add(&part{rec: wire.Record{Seq: uint64(i)}, steps: all})
		}
	}
	if !x.whole() {
		return nil
	}
	for _, p := range x.parts {
		indices = append(indices, int(p.rec.Seq))
	}
	return indices
}

// from returns the role that has sent a part.
func (p *part) from() string {
	link, _ := p.t.link()
	return cmp.Or(link.key.edge.From, p.rec.Header[headerFrom])
}

// restoreFrom makes a replayed part what it was the first time.
func (r *Record) restoreFrom() {
	from, has := r.Header[headerFrom]
	if r.From != "" || !has {
		return
	}
	r.From, r.Header = from, maps.Clone(r.Header)
	delete(r.Header, headerFrom)
	if len(r.Header) == 0 {
		r.Header = nil
	}
}

// withFrom returns the headers of a part with headerFrom, if there is room.
func (r *Record) withFrom() map[string]string {
	with := wire.Record{Header: map[string]string{headerFrom: r.From}}
	maps.Copy(with.Header, r.Header)
	if with.Check() != nil {
		return r.Header
	}
	return with.Header
}

// partKeeper stores the parts that a merge gives up. The inlet's mu guards its calls, which do not block.
type partKeeper struct {
	in            *Inlet
	storesLetters func(role string) bool
	store         func(context.Context, Letter) error
}

// KeepParts has a merge store the parts of each fork that it gives up for dead letters, if the roles that made these store their letters.
// storesLetters must not block, and store is as InletConfig.Dead. Call it before Run.
func (in *Inlet) KeepParts(storesLetters func(role string) bool, store func(context.Context, Letter) error) {
	if in.gather != nil && !in.gather.Order {
		in.gather.keeper = &partKeeper{in, storesLetters, store}
	}
}

// copies returns the pieces that a replay of a fork would need from this merge, and the fork's name. The name is "" if no stored letter
// will refer to the fork. k may be nil.
func (k *partKeeper) copies(x *group) (pieces []Letter, fork string) {
	if k == nil || x.refusal != nil {
		return nil, ""
	}
	var blamed []string
	for i := range x.parts {
		if r := &x.parts[i].rec; trail(r.Trail).tombstone() == tombstoneLetter {
			blamed = append(blamed, string(r.Body))
		}
	}
	if x.early && len(blamed) == 0 {
		blamed = []string{k.in.cfg.Role}
	}
	if len(blamed) == 0 || slices.ContainsFunc(blamed, func(role string) bool { return !k.storesLetters(role) }) {
		return nil, ""
	}
	for i := range x.parts {
		l, needed := k.copyOf(&x.parts[i])
		fork = l.Fork
		if needed {
			pieces = append(pieces, l)
		}
	}
	return pieces, fork
}

// copyOf returns a part as a piece. It is not needed if a dead letter has its place.
func (k *partKeeper) copyOf(p *part) (_ Letter, needed bool) {
	link, _ := p.t.link()
	r := appendRecord(nil, &p.rec, p.t)[0]
	r.restoreFrom()
	r.ID.Sum = xxh3.Hash(p.rec.Trail)
	r.Body = slices.Clone(r.Body)
	r.Key = slices.Clone(r.Key)
	r.Header = maps.Clone(r.Header)
	l := Letter{Pipeline: link.hello.Pipeline, Role: k.in.cfg.Role, Record: r, Part: true}
	l.place(p.rec.Trail)
	return l, trail(p.rec.Trail).tombstone()%tombstoneAbove <= tombstoneNothing
}

// keep stores pieces. The records of held are not acked before that.
func (k *partKeeper) keep(pieces []Letter, held []part) {
	in := k.in
	if len(pieces) == 0 {
		return
	}
	trees := make([]*tree, len(held))
	for i := range held {
		trees[i] = held[i].t
		atomic.AddInt32(&trees[i].left, 1)
	}
	if in.closed {
		return // never acked: the end of their links gives them back
	}
	ctx := in.share.ctx
	in.letters.running.Go(func() { // ended by ctx or a place
		if wait.Acquire(ctx, in.letters.waiting) != nil {
			return
		}
		defer in.letters.leave()
		for _, l := range pieces {
			if k.store(ctx, l) != nil {
				return
			}
		}
		for _, t := range trees {
			in.cfg.Budget.slabs.done(t)
		}
	})
}

// keepLate stores a part that comes after the Timeout of a fork whose other parts are stored.
func (k *partKeeper) keepLate(p *part) {
	l, needed := k.copyOf(p)
	if needed {
		k.keep([]Letter{l}, []part{*p})
	}
}

// emitFork hands on the pieces of a fork in the place of a root, each by the edge to its role. The caller has mu.
func (o *Outlet) emitFork(ctx context.Context, root *item) error {
	together := &ackGroup{fork: true}
	for i, l := range o.cfg.Pieces() {
		it := *root
		it.rec.Path = childPath(root.rec.Path, 0, i, true)
		it.rec.Key, it.rec.Header, it.rec.Body = l.Record.Key, l.Record.Header, l.Record.Body
		if l.Part {
			it.rec.Header = l.Record.withFrom()
		}
		for {
			at := slices.IndexFunc(o.open, func(e *outEdge) bool { return e.edge.To == l.Role })
			if at < 0 {
				return fmt.Errorf("role %s is no longer in a branch of this merge", l.Role)
			}
			freed := o.cfg.Budget.freed()
			busy := offerCopies([]edgeCopy{{e: o.open[at], trail: l.Trail, ackGroup: together}}, &it)
			if busy == nil {
				break
			}
			if err := busy.wait(ctx, wire.RecordBytes(&it.rec), freed); err != nil {
				return err
			}
		}
	}
	return nil
}
