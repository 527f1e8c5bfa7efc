package stream

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/stream/wire"
)

// HeaderPartial marks a record whose merges go on without a branch that made a dead letter, as with Gather.Any.
const HeaderPartial = "weir-job-partial"

// lessAmplified is the remedy for a record of which too much has come.
const lessAmplified = "make less of each record, or raise --memory"

// merge puts a part to the others of its fork, and hands all on when they are there.
func (g *gatherer) merge(p *part) {
	before, fork, steps, ok := trail(p.rec.Trail).cut()
	p.steps = steps
	gen := genID{p.rec.Source, p.rec.Gen}
	var x *group
	if ok {
		x = g.group(groupID{gen, p.rec.Seq, fork})
	} else { // it left before there was a fork
		before, fork = p.rec.Trail, p.rec.Path
		x = &group{slabs: &g.in.cfg.Budget.slabs}
	}
	if x.given {
		g.again(x, p, before)
		return
	}
	if p.rec.Seq < g.in.lowWaters.next(gen) { // its sender was cut off meanwhile
		x.add(p)
		x.close()
		return
	}
	if x.rec.Attempt == 0 {
		x.rec = wire.Record{
			Source: p.rec.Source, Gen: p.rec.Gen, Claim: p.rec.Claim, Seq: p.rec.Seq, Path: fork,
			Attempt: 1, Keyed: true, Slot: p.rec.Slot,
		}
		if len(before) > 1 || len(before) == 1 && before[0]&trailOuter != 0 { // a role gathers beyond this fork
			x.rec.Trail = before.become(0)
		}
		if g.Timeout > 0 {
			x.since = time.Now()
			g.setTimer(g.Timeout)
		}
	}
	x.add(p)
	if most := int(g.in.cfg.Budget.max / gatherShare); x.bytes > most {
		x.refuse(fmt.Errorf("amplification: the parts of one record have more than %d bytes, a fourth of the memory: %s", most, lessAmplified))
	}
	switch {
	case trail(p.rec.Trail).void() == voidDone:
		g.in.cfg.Hooks.Sometimes("a merge hears that a fork is done with")
		x.close()
	case x.whole():
		g.complete(x, nil)
	}
}

// again takes a part of a fork that was handed on.
func (g *gatherer) again(x *group, p *part, before trail) {
	p.release()
	kind := trail(p.rec.Trail).void()
	// What was made of the fork may wait beyond for what is done with. A void from above the fork comes by each branch.
	if x.rec.Trail != nil && (kind == voidDone || kind%voidAbove == voidDone && p.steps.first()) {
		r := x.rec
		r.Trail = before.become(max(kind, voidAbove+voidDone) - voidAbove)
		g.hand(waiting{rec: r, t: p.t})
		return
	}
	g.in.cfg.Hooks.Sometimes("a part comes to a merge twice")
	x.addLate(p.t)
}

// complete hands on a fork. Of the roles in missing nothing has come.
func (g *gatherer) complete(x *group, missing []string) {
	x.given = true
	x.real = x.parts
	if x.voids > 0 {
		x.real = nil
	}
	void, above := byte(0), false // what goes on if there is nothing to merge; the fork got no record
	for i := range x.parts {
		if x.voids == 0 {
			break
		}
		p := &x.parts[i]
		switch kind := trail(p.rec.Trail).void(); {
		case kind == 0:
			x.real = append(x.real, *p)
			continue
		case kind >= voidAbove: // so are the others, or they are of an attempt that counts no more
			void, above = kind-voidAbove, true
		case kind == voidGone: // nobody misses it
		default:
			void = max(void, kind)
			missing = append(missing, string(p.rec.Body))
		}
		p.release()
	}
	switch {
	case !above && x.refusal != nil:
		x.real = nil // refuse let go of their bodies
	case !above && len(x.real) > 0 && (len(missing) == 0 || g.Any):
	case !above && len(x.real) > 0 && void == voidLetter && x.real[0].rec.Header[HeaderPartial] != "":
	case above || void == voidLetter || len(missing) == 0 || g.Any:
		for _, p := range x.real {
			p.release()
		}
		if x.rec.Trail == nil { // nobody waits for it
			x.done()
			return
		}
		x.rec.Trail = trail(x.rec.Trail).become(max(void, voidNothing))
		x.real = nil
	default:
		slices.Sort(missing)
		x.refusal = fmt.Errorf("nothing to merge came from %s", strings.Join(slices.Compact(missing), " and "))
	}
	x.left.Store(1)
	t := &x.slabs.get(1, x, 0).trees[0]
	if x.refusal == nil && g.takes(&x.rec) {
		g.in.begin(x.rec.Slot, g.batch)
		g.batch.add(&x.rec, t)
		g.batch.addParts(x)
		return
	}
	g.hand(waiting{rec: x.rec, t: t, g: x})
}

// setTimer has expire look at the forks after a time.
func (g *gatherer) setTimer(after time.Duration) {
	if g.timed {
		return
	}
	g.timed = true
	time.AfterFunc(after, func() { // it does not wait for anything
		g.in.mu.Lock()
		defer g.in.mu.Unlock()
		g.timed = false
		g.expire()
	})
}

// expire hands on the forks that have waited for too long.
func (g *gatherer) expire() {
	next := time.Duration(0)
	for _, x := range g.groups {
		if x.given {
			continue
		}
		left := g.Timeout - time.Since(x.since)
		if left > 0 {
			next = max(next, left)
			continue
		}
		g.in.cfg.Hooks.Sometimes("the parts of a fork wait no longer")
		var missing []string
		for key := range g.in.links {
			if !slices.ContainsFunc(x.parts, func(p part) bool { r, _ := p.t.link(); return r.key.edge.From == key.edge.From }) {
				missing = append(missing, key.edge.From)
			}
		}
		if len(missing) == 0 {
			missing = []string{"another node in time"}
		}
		x.early = true
		g.complete(x, missing)
	}
	if next > 0 {
		g.setTimer(min(next, max(g.Timeout/8, time.Millisecond)))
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
