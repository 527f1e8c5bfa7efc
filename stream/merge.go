package stream

import (
	"bytes"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/stream/wire"
)

// HeaderPartial marks a record whose merges go on without a branch that made a dead letter, as with Gather.Any.
const HeaderPartial = "weir-job-partial"

// lessAmplified is the remedy for a record of which too much has come.
const lessAmplified = "make less of each record, or raise --memory"

// timeoutTicks is how often the clock for Timeout ticks in that time. So a fork waits at most an eighth longer.
const timeoutTicks = 8

// merge puts a part to the others of its fork, and hands all on when they are there.
func (g *gatherer) merge(p *part) {
	before, fork, steps, ok := trail(p.rec.Trail).cut()
	p.steps = steps
	if tombstone := trail(p.rec.Trail).tombstone(); ok && tombstone > tombstoneAbove && tombstone%tombstoneAbove == tombstoneDone {
		g.passDone(p, before.become(tombstone-tombstoneAbove), fork)
		return
	}
	gen := genID{p.rec.Source, p.rec.Gen}
	var x *group
	if ok {
		x = g.group(groupID{gen, p.rec.Seq, forkKey(fork, before, steps)})
	} else { // no fork has sent it: it is merged alone
		before, fork = p.rec.Trail, p.rec.Path
		x = &group{slabs: &g.budget.slabs}
	}
	if x.given {
		g.again(x, p, before)
		return
	}
	if p.rec.Seq < g.marks.next(gen) { // its sender was cut off meanwhile
		x.add(p)
		x.close()
		return
	}
	if x.rec.Attempt == 0 {
		x.rec = wire.Record{
			Source: p.rec.Source, Gen: p.rec.Gen, Claim: p.rec.Claim, Seq: p.rec.Seq, Path: fork,
			Attempt: 1, Keyed: true, Slot: p.rec.Slot,
		}
		if len(before) > 1 || before.outer() { // a role gathers beyond this fork
			x.rec.Trail = before.become(0)
		}
		g.out.wantTick()
	}
	if trail(p.rec.Trail).tombstone() == tombstoneDone {
		g.hooks.Sometimes("a merge hears that a fork is done with")
		x.close()
		g.again(x, p, before)
		return
	}
	x.add(p)
	if p.rec.Suspect {
		x.rec.Suspect = true
		x.rec.Attempt = max(x.rec.Attempt, p.rec.Attempt) // A condemned part condemns its fork.
	}
	if most := gatherBytesMax(g.budget); x.bytes > most && x.bytes/max(p.steps.forkSize().lines, 1) > most {
		x.refuse(fmt.Errorf("amplification: the parts of one record have more than %d bytes, a fourth of the memory: %s", most, lessAmplified))
	}
	if x.whole() {
		g.complete(x, nil)
	}
}

// passDone hands on a tombstone which says that a role further on is done. The fork is merged nevertheless: other roles may wait for
// its row.
func (g *gatherer) passDone(p *part, t trail, fork uint64) {
	if p.steps.first() { // such a tombstone comes by each branch: one is enough
		p.rec.Path, p.rec.Trail = fork, t
		g.give(p)
		return
	}
	p.release()
	g.budget.slabs.done(p.t)
}

// forkKey tells forks apart that have one ID, but different bodies, or different places at a role that gathers further on. They are of
// two attempts.
func forkKey(fork uint64, before trail, since steps) uint64 {
	if len(since) > 0 {
		content, _ := since.next()
		fork ^= content
	}
	if len(before) <= 1 {
		return fork
	}
	return xxh3.HashSeed(before.steps(), fork)
}

// again takes a part of a fork that was handed on.
func (g *gatherer) again(x *group, p *part, before trail) {
	if x.early && x.keptAs != "" {
		g.keeper.keepLate(p)
	}
	p.release()
	// Further on, what was made of the fork may wait for records that are acked. Or records that came again wait for what is acked here.
	if x.rec.Trail != nil && (trail(p.rec.Trail).tombstone() == tombstoneDone || x.free.Load()) {
		r := x.rec
		r.Trail = before.become(tombstoneDone)
		g.out.lineUp(waiting{rec: r, t: p.t})
		return
	}
	g.hooks.Sometimes("a part comes to a merge twice")
	x.addLate(p.t)
}

// complete hands on a fork. Of the roles in missing nothing has come.
func (g *gatherer) complete(x *group, missing []string) {
	x.seal()
	x.real = x.parts
	if x.tombstones > 0 || len(missing) > 0 {
		pieces, fork := g.keeper.copies(x)
		tombstone := g.judge(x, missing)
		if fork != "" && (tombstone == tombstoneLetter || x.refusal != nil) {
			x.keptAs = fork
			g.keeper.keep(pieces, x.parts)
		}
		if tombstone != 0 {
			x.release()
			x.real, x.refusal = nil, nil
			if x.rec.Trail == nil { // no role further on waits for it
				x.done()
				return
			}
			x.rec.Trail = trail(x.rec.Trail).become(tombstone)
		}
	}
	x.left.Store(1)
	t := &x.slabs.get(1, x, 0).trees[0]
	if x.refusal == nil && g.out.takes(&x.rec) {
		g.out.handNow(&x.rec, t, nil, x)
		return
	}
	g.out.lineUp(waiting{rec: x.rec, t: t, g: x})
}

// judge decides about a fork of which some branch gave nothing. It returns the tombstone that goes on instead of a record. If it returns 0,
// the real parts are merged, or refused.
func (g *gatherer) judge(x *group, missing []string) (tombstone byte) {
	x.real = nil
	for i := range x.parts {
		p := &x.parts[i]
		if kind := trail(p.rec.Trail).tombstone(); kind == 0 {
			x.real = append(x.real, *p)
		} else {
			tombstone, missing = max(tombstone, kind), append(missing, string(p.rec.Body))
			p.release()
		}
	}
	if tombstone >= tombstoneAbove { // the fork itself got no record
		x.rec.Body = []byte(missing[len(missing)-1])
		return tombstone - tombstoneAbove
	}
	missing = slices.DeleteFunc(missing, func(role string) bool { return role == elsewhere })
	switch {
	case x.refusal != nil,
		len(x.real) > 0 && (len(missing) == 0 || g.Any || tombstone == tombstoneLetter && x.real[0].rec.Header[HeaderPartial] != ""):
		return 0
	case g.Any, tombstone == tombstoneLetter: // there is nothing to merge, or the record has its dead letter already
		return tombstone
	}
	slices.Sort(missing)
	x.refusal = fmt.Errorf("nothing to merge came from %s", strings.Join(slices.Compact(missing), " and "))
	if x.early {
		x.refusal = fmt.Errorf("%w within the timeout of %v", x.refusal, g.Timeout)
	}
	return 0
}

// tick counts a tick for each fork that waits, and hands on those that have waited for too long. links says which branches there are.
func (g *gatherer) tick(links iter.Seq[linkKey]) {
	g.forget()
	for _, x := range g.groups {
		if x.given {
			continue
		}
		if x.ticks++; x.ticks <= timeoutTicks {
			g.out.wantTick()
			continue
		}
		g.hooks.Sometimes("the parts of a fork wait no longer")
		var missing []string
		for key := range links {
			if key.edge.From != "" && !slices.ContainsFunc(x.parts, func(p part) bool { return p.from() == key.edge.From }) {
				missing = append(missing, key.edge.From)
			}
		}
		if len(missing) == 0 {
			missing = []string{"a branch"}
		}
		x.early = true
		g.complete(x, missing)
	}
}

// joined returns what a dead letter has of a record: of parts their bodies, one after the other, and the headers of the first.
func (r Record) joined() Record {
	if len(r.Parts) > 0 {
		bodies := make([][]byte, len(r.Parts))
		for i, p := range r.Parts {
			bodies[i] = p.Body
		}
		r.Body, r.Header, r.Parts = bytes.Join(bodies, newline), r.Parts[0].Header, nil
	}
	return r
}
