package letters

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"sync"

	"weir/internal/base/wait"
	"weir/node/dead"
	"weir/node/runner"
	"weir/stream"
	"weir/topology"
)

// The letters of a merge's branches are replayed by fork: all of one fork at once, with the parts that the merge has stored. The stream
// package has the mechanism (refork.go).

// forkPlanner decides which forks of a pipeline can be replayed. It is pure.
type forkPlanner struct {
	pipeline topology.Pipeline
	merges   map[string][]string // It caches topology.Pipeline.MergesOf.
}

func newForkPlanner(p topology.Pipeline) *forkPlanner {
	return &forkPlanner{p, make(map[string][]string)}
}

func (fp *forkPlanner) mergesOf(role string) []string {
	merges, known := fp.merges[role]
	if !known {
		merges = fp.pipeline.MergesOf(role)
		fp.merges[role] = merges
	}
	return merges
}

// plan returns the ids of the pieces to send, and the outermost merge. There are none if the fork lacks a piece, or the graph no longer
// leads all of them to that merge alone.
func (fp *forkPlanner) plan(fork []dead.Letter) (ids []string, merge string) {
	fork = slices.Concat(
		slices.DeleteFunc(slices.Clone(fork), func(l dead.Letter) bool { return l.Part }),
		slices.DeleteFunc(slices.Clone(fork), func(l dead.Letter) bool { return !l.Part }), // A part is paid for, so it counts.
	)
	pieces := make([]stream.Letter, len(fork))
	for i, l := range fork {
		pieces[i].Trail = l.Trail
	}
	for _, i := range stream.CompleteFork(pieces) {
		merges := fp.mergesOf(fork[i].Role)
		outer := slices.DeleteFunc(slices.Clone(merges), func(m string) bool { return len(fp.mergesOf(m)) > 1 })
		if len(merges) != pieces[i].Forks() || len(outer) != 1 || merge != "" && merge != outer[0] {
			return nil, ""
		}
		ids = append(ids, fork[i].ID)
		merge = outer[0]
	}
	return ids, merge
}

// Stranded counts the letters of a pipeline that no replay can merge again. all has its letters and the stored parts.
func Stranded(p topology.Pipeline, all []dead.Letter) (count int) {
	fp, forks := newForkPlanner(p), make(map[string][]dead.Letter)
	for _, l := range all {
		if l.Fork != "" {
			forks[l.Fork] = append(forks[l.Fork], l)
		} else if len(fp.mergesOf(l.Role)) > 0 {
			count++
		}
	}
	for _, fork := range forks {
		if ids, _ := fp.plan(fork); ids == nil {
			count += len(idsOfLetters(fork, false))
		}
	}
	return count
}

// idsOfLetters returns the ids of the parts, or those of the letters.
func idsOfLetters(all []dead.Letter, parts bool) (ids []string) {
	for _, l := range all {
		if l.Part == parts {
			ids = append(ids, l.ID)
		}
	}
	return ids
}

// forkReplay is a fork that can be replayed.
type forkReplay struct {
	send           []string // These pieces fill its places.
	letters, parts []string // All these go when it is acked.
}

// runForks replays the forks of one pipeline. taken has their pieces, the oldest first.
func (r *replay) runForks(ctx context.Context, pipeline string, taken []lockedLetter) {
	p, _ := r.ls.State().Pipeline(pipeline)
	var names []string
	pieces := make(map[string][]dead.Letter)
	for _, l := range taken {
		if pieces[l.fork] == nil {
			names = append(names, l.fork)
		}
		pieces[l.fork] = append(pieces[l.fork], dead.Letter{ID: l.id, Role: l.role.Role, Trail: l.trail, Part: l.part})
	}
	fp, stranded := newForkPlanner(p.Pipeline), 0
	forks := make(map[string]forkReplay) // by the piece that has the ticket
	firsts := make(map[string][]string)  // These pieces, by merge.
	for _, name := range names {
		f := forkReplay{letters: idsOfLetters(pieces[name], false), parts: idsOfLetters(pieces[name], true)}
		var merge string
		f.send, merge = fp.plan(pieces[name])
		switch {
		case f.send == nil:
			stranded += len(f.letters)
		case !slices.ContainsFunc(f.send, func(id string) bool { return ctx.Err() != nil || !r.replayable(id, p.RecordMax) }):
			all := slices.Concat(f.letters, f.parts)
			first := all[max(slices.IndexFunc(all, func(id string) bool { return r.tickets[id] != dead.Ticket{} }), 0)]
			forks[first] = f
			firsts[merge] = append(firsts[merge], first)
		}
	}
	if stranded > 0 {
		r.note("%s: %d cannot be replayed, since no node that answers has the other parts of their records: %s", pipeline, stranded, runner.MergeAgain)
	}
	var group sync.WaitGroup
	for _, merge := range slices.Sorted(maps.Keys(firsts)) {
		group.Go(func() { // ended by ctx, or when all are acked
			r.inject(ctx, runner.Key{Pipeline: pipeline, Role: merge}, firsts[merge], func(lr *letterReader) stream.Reader {
				return &forkReader{letterReader: lr, forks: forks}
			})
		})
	}
	group.Wait()
}

// forkReader reads a record for each fork of a generation. That only stands for the pieces, which Pieces then returns.
type forkReader struct {
	*letterReader
	forks  map[string]forkReplay
	pieces []stream.Letter // of the last record
}

func (fr *forkReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	at := fr.next
	_, position, err := fr.letterReader.Next(ctx)
	out := stream.Out{Port: fr.in.Port}
	if err != nil {
		return out, position, err
	}
	out.Body = []byte(fr.ids[at])
	fr.pieces = nil
	for _, id := range fr.forks[fr.ids[at]].send {
		l, c, err := fr.r.ls.Store.Get(id)
		if errors.Is(err, dead.ErrNone) { // Another node has retired it meanwhile.
			fr.ids[at] = ""
			return out, position, stream.ErrGap
		}
		if err != nil {
			return out, position, err
		}
		if !l.Part {
			c.Header = withID(c.Header, l.ID)
		}
		record := stream.Record{From: l.From, Out: stream.Out{Body: c.Body, Key: c.Key, Header: c.Header}}
		fr.pieces = append(fr.pieces, stream.Letter{Role: l.Role, Record: record, Trail: l.Trail, Part: l.Part})
	}
	return out, position, nil
}

// Pieces is stream.OutletConfig.Pieces.
func (fr *forkReader) Pieces() []stream.Letter { return fr.pieces }

func (fr *forkReader) Done(m stream.Position, _ error) {
	at, _ := binary.Uvarint(m)
	f := fr.forks[fr.ids[at]]
	fr.r.mu.Lock()
	fr.r.acked = append(fr.r.acked, f.letters...)
	fr.r.spent = append(fr.r.spent, f.parts...)
	fr.r.mu.Unlock()
	wait.Notify(fr.r.wake)
}
