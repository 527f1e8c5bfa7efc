package letters

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"sync"

	"weir/internal/base/wait"
	"weir/internal/dead"
	"weir/internal/dead/forkplan"
	"weir/internal/roleconfig"
	"weir/node/internal/inject"
	"weir/stream"
)

// This file replays the dead letters that arose between a fork and its merge. Package forkplan explains their fragments,
// and selects those to send. This file reads them, and the data path sends them.

// filterIDs returns the IDs of the stored parts if wantParts is true, and otherwise those of the dead letters.
func filterIDs(all []dead.Letter, wantParts bool) (ids []string) {
	for _, l := range all {
		if l.Part == wantParts {
			ids = append(ids, l.ID)
		}
	}
	return ids
}

// forkReplay is a fork that can be replayed.
type forkReplay struct {
	fragmentsToSend []string // the fragments that together make the fork complete
	letters, parts  []string // all fragments, which are deleted when the fork is acked
}

// replayForks replays the forks of one pipeline. locked holds their fragments, oldest first, which this replay has
// reserved against other requests.
func (r *localReplay) replayForks(ctx context.Context, pipeline string, locked []lockedLetter) {
	p, _ := r.letters.State().Pipeline(pipeline)
	var names []string
	fragments := make(map[string][]dead.Letter)
	for _, l := range locked {
		if fragments[l.fork] == nil {
			names = append(names, l.fork)
		}
		fragments[l.fork] = append(fragments[l.fork], dead.Letter{ID: l.id, Role: l.role.Role, SequencePath: l.sequencePath, Part: l.isPart})
	}
	fp, incomplete := forkplan.New(p.Pipeline), 0
	// A replay stores the record ID that it assigns, called a ticket, so that a later replay can reuse the ID after an
	// interruption. The ticket of a fork is stored with one of its fragments, the lead fragment. A fragment that already
	// has a ticket is preferred as the lead, so that the ID stays the same.
	//
	// forks is keyed by the ID of the lead fragment.
	forks := make(map[string]forkReplay)
	leadIDs := make(map[string][]string) // by merge
	for _, name := range names {
		f := forkReplay{letters: filterIDs(fragments[name], false), parts: filterIDs(fragments[name], true)}
		var merge string
		f.fragmentsToSend, merge = fp.Plan(fragments[name])
		switch {
		case f.fragmentsToSend == nil:
			incomplete += len(f.letters)
		// Replay the fork only if all its fragments can be sent. Otherwise checkReplayable reports why not.
		case !slices.ContainsFunc(f.fragmentsToSend, func(id string) bool { return ctx.Err() != nil || !r.checkReplayable(id, p.Pipeline) }):
			all := slices.Concat(f.letters, f.parts)
			lead := all[max(slices.IndexFunc(all, func(id string) bool { return r.tickets[id] != dead.Ticket{} }), 0)]
			forks[lead] = f
			leadIDs[merge] = append(leadIDs[merge], lead)
		}
	}
	if incomplete > 0 {
		r.mu.Lock()
		r.stats.MissingParts = true
		r.mu.Unlock()
		r.warnf("%s: %d cannot be replayed, since their merge needs the results of the other branches, "+
			"which were dropped or are on a node that is down: %s", pipeline, incomplete, inject.MergeAgain)
	}
	var group sync.WaitGroup
	for _, merge := range slices.Sorted(maps.Keys(leadIDs)) {
		group.Go(func() { // runs until all records are acked, or ctx is done
			// inject starts a temporary source, which sends one record into the pipeline for each lead fragment.
			r.inject(ctx, roleconfig.Key{Pipeline: pipeline, Role: merge}, leadIDs[merge], func(lr *letterReader) stream.Reader {
				return &forkReader{letterReader: lr, forks: forks}
			})
		})
	}
	group.Wait()
}

// forkReader is the reader of a replay's temporary source. It yields one placeholder record for each fork. The outlet
// then calls Pieces to get the fragments that the placeholder stands for. The embedded letterReader iterates over
// letterIDs, the IDs of the lead fragments, and a record's sequence number is its index there.
type forkReader struct {
	*letterReader
	forks     map[string]forkReplay
	fragments []stream.Letter // of the last placeholder
}

func (fr *forkReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	seq := fr.next
	_, position, err := fr.letterReader.Next(ctx)
	out := stream.Out{Port: fr.injection.Port}
	if err != nil {
		return out, position, err
	}
	out.Body = []byte(fr.letterIDs[seq])
	fr.fragments = nil
	for _, id := range fr.forks[fr.letterIDs[seq]].fragmentsToSend {
		l, c, err := fr.replay.letters.Store.Get(id)
		if errors.Is(err, dead.ErrNone) { // The fragment was deleted in the meantime, at the request of another node.
			fr.letterIDs[seq] = ""
			return out, position, stream.ErrGap // skips this sequence number
		}
		if err != nil {
			return out, position, err
		}
		if !l.Part || fr.replay.letters.hasOrderedSink(l.Pipeline) { // A merge may keep only the headers of its first part.
			c.Header = fr.replay.replayHeader(l, c.Header)
		}
		record := stream.Record{From: l.From, Out: stream.Out{Body: c.Body, Key: c.Key, Header: c.Header}}
		fr.fragments = append(fr.fragments, stream.Letter{Role: l.Role, Record: record, SequencePath: l.SequencePath, Part: l.Part})
	}
	return out, position, nil
}

// Pieces returns the fragments that the last placeholder stands for.
func (fr *forkReader) Pieces() []stream.Letter { return fr.fragments }

// Done is called when the placeholder at pos is acked. It queues all fragments of that fork for deletion.
func (fr *forkReader) Done(pos stream.Position, _ error) {
	seq, _ := binary.Uvarint(pos)
	f := fr.forks[fr.letterIDs[seq]]
	fr.replay.mu.Lock()
	fr.replay.acked = append(fr.replay.acked, f.letters...)
	fr.replay.ackedParts = append(fr.replay.ackedParts, f.parts...)
	fr.replay.mu.Unlock()
	wait.Notify(fr.replay.ackReceived)
}
