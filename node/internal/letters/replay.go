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
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/dead"
	"weir/internal/failure/reasoncode"
	"weir/internal/jobs"
	"weir/internal/record/brokermsg"
	"weir/internal/record/docbuffer"
	"weir/internal/record/tableslice"
	"weir/internal/roleconfig"
	"weir/internal/step"
	"weir/node/api"
	"weir/node/internal/inject"
	"weir/stream"
	"weir/topology"
)

const (
	// maxReplayWarnings limits how many reasons a replay reports for dead letters that it did not replay.
	maxReplayWarnings = 10
	// maxHeaders and maxHeaderBytes repeat the header limits of stream.Out.
	maxHeaders, maxHeaderBytes = 32, 4 << 10
)

// localReplay sends dead letters that this node stores through their roles again. It deletes each one when its record
// is acked end to end. A record that fails again becomes a new dead letter.
//
// Before a dead letter is sent, the record ID that it is sent under is stored with it. That stored ID is its ticket. If
// the replay is interrupted, the next one reuses the ticket, so that sinks can drop the duplicates.
//
// If a record failed in a branch of a fork, the merge has stored the parts from the other branches. They are replayed
// and deleted together with the dead letter.
type localReplay struct {
	letters     *Letters               // this node's service for dead letters, with their store
	tickets     map[string]dead.Ticket // left by interrupted replays, by dead letter ID
	ackReceived chan struct{}          // signals that acked is not empty
	// overwritesRows is the flag --overwrite-rows.
	overwritesRows bool

	mu         sync.Mutex // protects the fields below
	stats      api.Replayed
	acked      []string // IDs of dead letters that are acked but not deleted yet
	ackedParts []string // IDs of the stored parts that belong to those dead letters
}

// handleReplay replays the selected dead letters of this node. It streams its progress to send until all are acked or
// the requester disconnects.
func (ls *Letters) handleReplay(ctx context.Context, in json.RawMessage, send func(any) error) error {
	var sel letterSelector
	if err := json.Unmarshal(in, &sel); err != nil {
		return err
	}
	if ls.Store == nil {
		return send(api.Replayed{})
	}
	// Lock the selected dead letters, and everything else that is stored for their forks. inUse counts the dead letters that
	// another request has locked.
	locked, inUse, err := ls.lockSelected(sel, func(dead.Letter) bool { return true })
	if err != nil {
		return err
	}
	defer ls.unlock(locked)
	// Several nodes may have a copy of a dead letter, and only one of them must replay it. claimed has those that this node
	// replays, and elsewhere counts those that another node is replaying.
	claimed, elsewhere, err := ls.selectForReplay(ctx, locked)
	if err != nil {
		return err
	}
	tickets, err := ls.Store.Tickets()
	if err != nil {
		return err
	}
	r := &localReplay{letters: ls, tickets: tickets, ackReceived: make(chan struct{}, 1), overwritesRows: sel.OverwritesRows}
	inUse += elsewhere
	r.stats.Of = inUse // Of is the total, as in "3 of 10 replayed".
	for _, l := range claimed {
		r.stats.Of += l.letterCount() // 1 for a dead letter, and 0 for a stored part
	}
	if inUse > 0 {
		r.warnf("%d are being replayed or dropped already", inUse)
	}
	if !sel.OverwritesRows {
		if claimed, err = r.skipReplaced(ctx, claimed); err != nil {
			return err
		}
	}
	if err := send(r.progress()); err != nil { // Report the total now, in case this node exits soon.
		return err
	}
	// Group the dead letters by role. Those from within a fork are grouped by pipeline instead.
	idsByRole, forked := make(map[roleconfig.Key][]string), make(map[string][]lockedLetter)
	for _, l := range claimed {
		if l.fork != "" {
			forked[l.role.Pipeline] = append(forked[l.role.Pipeline], l)
		} else {
			key := ls.entryRole(l)
			idsByRole[key] = append(idsByRole[key], l.id)
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var group sync.WaitGroup
	for _, key := range slices.SortedFunc(maps.Keys(idsByRole), roleconfig.Key.Compare) {
		group.Go(func() { r.replayRole(ctx, key, idsByRole[key]) }) // runs until all records are acked, or ctx is done
	}
	for _, pipeline := range slices.Sorted(maps.Keys(forked)) {
		group.Go(func() { r.replayForks(ctx, pipeline, forked[pipeline]) })
	}
	finished := make(chan struct{})
	go func() { // exits when the group has finished
		defer close(finished)
		group.Wait()
	}()
	tick := time.Tick(api.TellEvery) // the interval between progress updates
	for {
		select {
		case <-r.ackReceived:
			r.deleteAcked()
		case <-tick:
			if err := send(r.progress()); err != nil {
				cancel() // The requester has disconnected.
				<-finished
				r.deleteAcked()
				return err
			}
		case <-finished:
			r.deleteAcked()
			// Compare dead letters with the other nodes, so that they delete their copies now, because this node may exit next.
			ls.compareBriefly(ctx)
			return send(r.progress())
		}
	}
}

// replayRole replays the dead letters of one role.
func (r *localReplay) replayRole(ctx context.Context, key roleconfig.Key, ids []string) {
	p, _ := r.letters.State().Pipeline(key.Pipeline)
	ids = slices.DeleteFunc(ids, func(id string) bool { return ctx.Err() != nil || !r.checkReplayable(id, p.Pipeline) })
	// The result of a stateful step or of an upsert depends on the order of the lines.
	if role, _ := p.Role(key.Role); step.KindOfRole(role).Stateful || r.letters.hasOrderedSink(key.Pipeline) {
		r.sortByLine(ids)
	}
	r.inject(ctx, key, ids, func(lr *letterReader) stream.Reader { return lr })
}

// inject sends a record into the pipeline for each dead letter, and counts those that fail again. The records enter
// through a inject.Injection, a temporary source with its own links to the role.
//
// A ticket has the source ID and generation of the injection that issued it. One injection resumes each such generation,
// and a new one sends the dead letters that have no tickets. wrapReader may replace the reader of these records.
func (r *localReplay) inject(ctx context.Context, key roleconfig.Key, ids []string, wrapReader func(*letterReader) stream.Reader) {
	resumableSources := make(map[uint64]bool) // the source IDs of interrupted replays, which a new injection must avoid
	for _, t := range r.tickets {
		resumableSources[t.Source] = true
	}
	var sources []stream.ID
	for _, g := range groupByGeneration(ids, r.tickets) {
		// g.partial means that the generation also has dead letters that were not selected for this replay.
		injection := &inject.Injection{Pipeline: key.Pipeline, Role: key.Role, ID: g.id, Partial: g.hasUnselected, Resumable: &resumableSources}
		lr := &letterReader{replay: r, injection: injection, replayGeneration: g}
		injection.Reader = wrapReader(lr)
		err := r.letters.Injections.Inject(ctx, injection)
		r.deleteAcked()
		if err == nil && !g.hasUnselected && lr.next == len(g.letterIDs) {
			// The generation is finished, so delete its entries from the output journals.
			r.letters.ResponseCache.Passed(injection.Pipeline, injection.ID.Source, injection.ID.Gen, math.MaxUint64)
		}
		if injection.Port != "" { // The injection has started.
			sources = append(sources, injection.ID)
		}
		if ctx.Err() != nil {
			break
		}
		if err != nil {
			r.warnf("%s/%s: %v", key.Pipeline, key.Role, err)
			break
		}
	}
	for _, id := range sources {
		// A record that failed again is now a dead letter with this injection's source and generation. letters.Of counts the
		// dead letters of that generation on all nodes.
		failedAgain := r.letters.Of(context.WithoutCancel(ctx), id)
		skipped := r.letters.takeSkipped(context.WithoutCancel(ctx), key.Pipeline, id.Source)
		r.mu.Lock()
		r.stats.Again += failedAgain
		r.stats.Skipped += skipped
		r.mu.Unlock()
	}
}

// sortByLine sorts dead letters by their source file and line, where they have these. Those from one block were stored
// in arbitrary order.
func (r *localReplay) sortByLine(ids []string) {
	sortKeys := make(map[string]string, len(ids))
	for _, id := range ids {
		_, c, _ := r.letters.Store.Get(id)                           // The reader will report any error later.
		line, file, _ := strings.Cut(c.Header[stream.HeaderAt], " ") // "LINE FILE"
		sortKeys[id] = fmt.Sprintf("%s\x00%20s", file, line)
	}
	slices.SortStableFunc(ids, func(a, b string) int { return strings.Compare(sortKeys[a], sortKeys[b]) })
}

// checkReplayable reports whether a dead letter can be sent. If not, it adds a warning, unless the letter no longer
// exists.
func (r *localReplay) checkReplayable(id string, p topology.Pipeline) bool {
	l, c, err := r.letters.Store.Get(id)
	slice, isSlice := tableslice.Of(c.Body, c.Header)
	switch {
	case errors.Is(err, dead.ErrNone):
	case err != nil:
		r.warnf("dead letter %s: %v", id, err)
	case l.Code == reasoncode.InvalidInput:
		r.warnf("dead letter %s is input that tap %s could not read: add it to the input again in a valid form, and drop the dead letter", id, l.Role)
	case l.Port != "":
		r.warnf("dead letter %s was emitted by role %s on port %s, which has no edge: there is no role to replay it into", id, l.Role, l.Port)
	case c.Header[jobs.HeaderJob] != "": // Roles drop the records of a job that has finished.
		r.warnf("dead letter %s belongs to a job: run weir jobs retry %s", id, c.Header[jobs.HeaderJob])
	case isSlice && getsLines(p, l.Role):
		r.warnf("dead letter %s has %v as a slice, but role %s now gets lines: restore records: table to replay it", id, slice, l.Role)
	case docbuffer.IsLongerThan(c.Body, c.Header, cmp.Or(max(p.RecordMax, 0), stream.RecordBytesMax)) && !isSlice:
		r.warnf("dead letter %s has %d bytes, more than a record of the pipeline may have: raise record-max", id, len(c.Body))
	default:
		return true
	}
	return false
}

// getsLines reports whether a role has an input that does not carry the slices of `records: table`.
func getsLines(p topology.Pipeline, role string) bool {
	return slices.ContainsFunc(p.Graph.In(role), func(e topology.Edge) bool {
		from, _ := p.Role(e.From)
		return from.Records != tableslice.Framing || e.Port == topology.PortErr
	})
}

// deleteAcked deletes the dead letters whose records are acked.
func (r *localReplay) deleteAcked() {
	r.mu.Lock()
	ids, parts := r.acked, r.ackedParts
	r.acked, r.ackedParts = nil, nil
	r.mu.Unlock()
	if len(ids) == 0 {
		return
	}
	if _, err := r.letters.retire(slices.Concat(ids, parts)); err != nil { // retire deletes them here, and later on the other nodes.
		r.warnf("%d were replayed but could not be deleted: %v", len(ids), err)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stats.Letters += len(ids) // the number of dead letters that were replayed
}

func (r *localReplay) progress() api.Replayed {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := r.stats
	out.Notes = slices.Clone(out.Notes)
	return out
}

// warnf adds a warning for the user to the replay's progress.
func (r *localReplay) warnf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.stats.Notes) < maxReplayWarnings {
		r.stats.Notes = append(r.stats.Notes, fmt.Sprintf(format, args...))
	}
}

// letterReader is the stream.Reader for one replayGeneration, a sequence of dead letters that are sent under one source
// ID and generation. A position is an index into the generation's letterIDs, and equals the record's sequence number.
type letterReader struct {
	*replayGeneration
	replay    *localReplay
	injection *inject.Injection
	next      int
}

// Next returns the record of the next dead letter. The dead letters of a new generation, whose id is still zero, have no
// tickets. Next stores these before it returns the records, for maxBatchLetters dead letters at a time.
func (lr *letterReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	seq, store := lr.next, lr.replay.letters.Store
	if seq == len(lr.letterIDs) {
		return stream.Out{}, nil, io.EOF
	}
	if ctx.Err() != nil {
		return stream.Out{}, nil, context.Cause(ctx)
	}
	if lr.id == (stream.ID{}) && seq%maxBatchLetters == 0 {
		first := dead.Ticket{Source: lr.injection.ID.Source, Gen: lr.injection.ID.Gen, Seq: uint64(seq)}
		if err := store.Issue(first, lr.letterIDs[seq:min(seq+maxBatchLetters, len(lr.letterIDs))]); err != nil { // stores consecutive tickets durably
			return stream.Out{}, nil, err
		}
	}
	lr.next++
	out, position := stream.Out{Port: lr.injection.Port}, binary.AppendUvarint(nil, uint64(seq))
	// An empty ID marks a dead letter that was deleted or is not selected. ErrGap skips its sequence number.
	if lr.letterIDs[seq] == "" {
		return out, position, stream.ErrGap
	}
	l, c, err := store.Get(lr.letterIDs[seq])
	if errors.Is(err, dead.ErrNone) { // It was deleted meanwhile, at another node's request.
		lr.letterIDs[seq] = ""
		return out, position, stream.ErrGap
	}
	if err == nil && l.Fork == "" && lr.injection.Role == l.From && l.From != l.Role { // entryRole has chosen the caching role.
		// The new response may not replace the old one, because the restored input has no white space between its fields.
		lr.replay.letters.forgetResponse(ctx, lr.injection.Pipeline, l.From, c.Header[brokermsg.HeaderResponsePrefix+l.From])
		c, _ = upstreamInput(l, c)
	}
	body, header, buffers := docbuffer.Unpack(c.Body, c.Header)
	return stream.Out{Body: body, Key: c.Key, Header: lr.replay.replayHeader(l, header), Port: lr.injection.Port, Buffers: buffers}, position, err
}

// withHeader returns the headers with one added, or unchanged if that would exceed their limits.
func withHeader(h map[string]string, name, value string) map[string]string {
	bytes := len(name) + len(value)
	for k, v := range h {
		bytes += len(k) + len(v)
	}
	if _, has := h[name]; !has && (len(h) >= maxHeaders || bytes > maxHeaderBytes) {
		return h
	}
	extended := make(map[string]string, len(h)+1)
	maps.Copy(extended, h)
	extended[name] = value
	return extended
}

// Done queues an acked dead letter for deletion.
func (lr *letterReader) Done(pos stream.Position, _ error) {
	seq, _ := binary.Uvarint(pos)
	if lr.letterIDs[seq] == "" {
		return
	}
	lr.replay.mu.Lock()
	lr.replay.acked = append(lr.replay.acked, lr.letterIDs[seq])
	lr.replay.mu.Unlock()
	wait.Notify(lr.replay.ackReceived)
}

func (lr *letterReader) Close() error { return nil }
