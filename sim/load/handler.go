package load

import (
	"context"
	"errors"
	"fmt"
	"time"

	"weir/internal/base/wait"
	"weir/sim/check"
	"weir/sim/draw"
	"weir/stream"
	"weir/topology"
)

// handler is the handler of a role. It makes one output of each record, or two.
type handler struct {
	w     *Workload
	id    topology.NodeID
	role  Role
	pace  *Pace
	emits bool
}

func (h *handler) Handle(ctx context.Context, b *stream.Batch) error {
	err := h.pace.Work(ctx, func() error { return stream.Each(h.one).Handle(ctx, b) })
	if ctx.Err() != nil { // its deadline or the end of its node stopped the handler
		h.late(b)
	}
	return err
}

var (
	errPlanned = errors.New("the workload has it fail")
	errBroken  = errors.New("the scenario has broken this node")
)

func (h *handler) one(ctx context.Context, r stream.Record, e stream.Emitter) error {
	number, path, err := h.w.origin(h.role.Name, &r)
	if err != nil {
		h.w.broken(h.id, h.role.Name, r.Body)
		return err
	}
	h.checkParts(number, path, r.Parts)
	h.w.history.Add(check.Event{
		Kind: check.EventHandled, Node: h.id, Record: number, Leaf: draw.Hash(path), N: uint64(r.Attempt), M: r.ID.Gen, Text: h.role.Name,
	})
	before := path
	path += ">" + h.role.Name
	fate := h.w.meet(h.id, h.role, &r, number, path)
	if h.pace.Broken() {
		h.w.history.Add(check.Event{Kind: check.EventFailed, Node: h.id, Record: number, N: uint64(r.Attempt), Text: h.role.Name})
		return errBroken
	}
	chance := draw.Mix(draw.Mix(h.w.seed, number), draw.Hash(path))
	if err := wait.Sleep(ctx, h.w.takes(h.role, number, chance)); err != nil {
		return err
	}
	switch {
	case fate.Poison:
		return poisoned(fate, chance)
	case fate.Hangs, fate.Kills:
		if fate.Kills {
			h.w.crash(ctx, Crash{h.id, number})
		}
		<-ctx.Done()
		return context.Cause(ctx)
	case r.Attempt <= fate.Fails:
		return errPlanned
	case h.role.Optional:
		return h.passOn(ctx, r, e, number, before)
	case !h.emits, fate.None:
		return nil
	}
	outs, header := []string{path}, r.Header
	if r.Parts != nil {
		header = r.Parts[0].Header
	}
	if fate.Pair {
		outs = append(outs, path+second)
		if h.w.mixes && draw.Mix(chance, uint64(time.Now().UnixNano()))&1 == 0 { // the order changes from attempt to attempt
			outs[0], outs[1] = outs[1], outs[0]
		}
	}
	for _, path := range outs {
		if err := e.Emit(ctx, stream.Out{Body: h.w.body(number, path), Header: header}); err != nil {
			return err
		}
	}
	return nil
}

// late notes the records of a batch whose handler was stopped.
func (h *handler) late(b *stream.Batch) {
	for i := range b.Records {
		if number, path, err := h.w.origin(h.role.Name, &b.Records[i]); err == nil {
			h.w.history.Add(check.Event{Kind: check.EventLate, Node: h.id, Record: number, Leaf: draw.Hash(path), Text: h.role.Name})
		}
	}
}

// poisoned ends an attempt at a poison record: with stream.Poison, with another error or with a panic. It is the same
// at each attempt.
func poisoned(f check.Fate, chance uint64) error {
	switch {
	case f.AtOnce:
		return stream.Poison(errPlanned)
	case draw.Mix(chance, 5)%2 == 0:
		panic(fmt.Sprintf("planned, for a poison record: %v", errPlanned))
	}
	return errPlanned
}

// Crash is a record that ends the node that handles it.
type Crash struct {
	Node   topology.NodeID
	Record uint64
}

// crash asks the director to end the node. It returns when the director has taken the request.
func (w *Workload) crash(ctx context.Context, c Crash) {
	select {
	case w.crashes <- c:
	case <-ctx.Done():
	}
}

// takes returns the service time of a record: 0.5 to 1.5 times the role's average. All records of a block take the
// same time, except in one of takesMixed blocks. Role.Varies makes a few records far dearer.
func (w *Workload) takes(r Role, number, chance uint64) time.Duration {
	if r.Varies > 0 && draw.Mix(chance, 6)%uint64(r.Varies) == 0 {
		return r.Takes * time.Duration(r.Varies)
	}
	p, n := number>>check.RecordBits, number&(1<<check.RecordBits-1)
	block := draw.Mix(draw.Mix(w.seed, p), draw.Mix(draw.Hash(r.Name), uint64(time.Duration(n)*w.gap/w.every)))
	if block%takesMixed != 0 {
		chance = block
	}
	return time.Duration((0.5 + draw.Unit(chance)) * float64(r.Takes)).Round(max(r.Takes/takesGrains, 1))
}
