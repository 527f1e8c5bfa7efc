package stream

import (
	"fmt"
	"math"
	"slices"
)

// Before a merge or an order, an emitter keeps all outputs of its record until the handler returns. Then each gets its place.

// keep keeps an output until the handler returns. The caller has the batch's mu.
func (e *emitter) keep(o *Out) error {
	most := int(min(e.b.outlet.cfg.Budget.max/gatherShare, math.MaxInt/2)) // half: the sum must not overflow
	records := 1
	if e.b.outlet.ways.Load().cut {
		records = int(Lines(o.Body))
	}
	if e.keptBytes += len(o.Body) + records*waitingBytes; e.keptBytes > most {
		e.nack = Poison(fmt.Errorf("amplification: its outputs have more than %d bytes, a fourth of the memory, before a merge or an order: %s",
			most, lessAmplified))
		return e.nack // an output is lost, whatever the handler makes of the error
	}
	if e.has {
		e.kept = append(e.kept, e.held)
		e.buf = nil // the kept output has it
	}
	e.hold(o)
	return nil
}

// placed appends the outputs of a record, with their places, or a void.
func (e *emitter) placed(items []item) []item {
	if e.has {
		e.kept = append(e.kept, e.held)
	}
	ways := e.b.outlet.ways.Load()
	counts := func(o *Out) bool { return ways.count == 0 || slices.Contains(ways.ports, o.Port) }
	total := 0
	for i := range e.kept {
		if counts(&e.kept[i]) {
			total++
		}
	}
	var all *family
	if total > 1 {
		all = newFamily()
	}
	n, last := 0, lastOutput(e.kept)
	for i := range e.kept {
		var it item
		if e.kept[i].Port == PortErr {
			it = e.errItem(&e.kept[i])
		} else {
			it = e.item(&e.kept[i], i-e.errs, i == last)
		}
		if counts(&e.kept[i]) {
			it.at = place{of: e.trail, note: e.notes[i], void: voidNothing, n: n, last: n == total-1, family: all}
			if all != nil {
				all.add(&it)
			}
			n++
		}
		items = append(items, it)
	}
	if total == 0 && e.trail != nil && !e.b.outlet.cfg.Hooks.Has(BugNoVoid) {
		it := e.item(&Out{}, 0, true)
		it.at = place{of: e.trail, none: true, void: voidNothing, last: true}
		items = append(items, it)
	}
	return items
}
