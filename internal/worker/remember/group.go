package remember

// For a quick program, a round trip to the response cache costs more than the call. Its lines are therefore resolved in
// groups:
//
//  1. One round trip looks up all lines. It skips locked keys, because two groups could otherwise wait for each other.
//  2. The misses are called in chunks of at most WindowRecords.
//  3. One round trip stores the responses of a chunk, as soon as it is complete.
//  4. The lines that need more, such as those with a locked key or a rejected response, are resolved separately.
//
// The call slots and the role's capacity bound the calls that a crash repeats. Only a synchronous function with cheap calls
// exceeds them, since it would otherwise mostly wait for the disk. If its calls become slow, each response is stored when its call ends.
//
// Without groups, a run over blocks whose lines are nearly all in the cache takes 1.7 times the CPU time.

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/record/brokermsg"
	"weir/internal/record/takeover"
	"weir/internal/responsecache"
	"weir/internal/worker/docmerge"
	"weir/internal/worker/longrun"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// These are the times per line up to which responses wait for each other before they are stored. A group then takes at
// most about TargetTaskDuration. It has a quarter of the role's capacity, which in mode line is 16 to 20 lines.
const (
	quickFrameThreshold = longrun.TargetTaskDuration / workerconfig.WindowRecords
	quickLineThreshold  = time.Millisecond
)

const (
	// cheapCallThreshold is the time up to which repeating a call after a crash costs less than a sync for every few.
	cheapCallThreshold = 50 * time.Microsecond
	// cheapLinesPerSlot lets a process have enough cheap lines to stay busy until weir is scheduled again.
	cheapLinesPerSlot = 4
)

// groupState is the part of a Handler that serves groups.
type groupState struct {
	allowsGroups bool // the role is a long-running program without batches or a rate limit
	setsCapacity bool // the role has the key capacity
	// nanosPerFrame is the smoothed time that a process in mode frame takes for a line, or 0 before the first call.
	nanosPerFrame atomic.Int64
	// slotsLock is held while a group acquires its call slots. Groups could otherwise deadlock with a part of them each.
	slotsLock chan struct{}
}

// TakesGroups reports whether the handler may be given many records at a time. It does not block.
func (h *Handler) TakesGroups() bool { return h.mayBeQuick() || h.IsSequential() }

// mayBeQuick reports whether lines may form groups, and no call has been too slow for that.
func (h *Handler) mayBeQuick() bool {
	isQuick, isMeasured := h.callSpeed()
	return h.allowsGroups && (isQuick || !isMeasured)
}

// IsSequential reports whether the role is a synchronous function. Its lines share their lookups even if they are not quick.
func (h *Handler) IsSequential() bool {
	return h.allowsGroups && h.callsFrames && h.Pool.CallSlots().Calls == h.Pool.Procs
}

// HasDefaultCapacity reports whether the role may have more records than its capacity: it is a synchronous function whose
// calls were cheap, or which has had only cache hits.
func (h *Handler) HasDefaultCapacity() bool {
	isLimited := h.setsCapacity || h.Tracker.NonIdempotent
	return !isLimited && h.IsSequential() && time.Duration(h.nanosPerFrame.Load()) <= cheapCallThreshold
}

// callSpeed reports whether recent calls were quick enough for groups, and whether there has been any call.
func (h *Handler) callSpeed() (isQuick, isMeasured bool) {
	nanos, threshold := h.nanosPerFrame.Load(), quickFrameThreshold
	if h.coalescer != nil {
		nanos, threshold = h.coalescer.nanosPerLine.Load(), quickLineThreshold
	}
	return nanos > 0 && time.Duration(nanos) <= threshold, nanos > 0
}

// recordCallTime updates nanosPerFrame. The caller still holds its slots. took includes the time that the call was queued
// after those that hold the other slots.
func (h *Handler) recordCallTime(took time.Duration) {
	if !h.allowsGroups {
		return
	}
	perLine := int64(took) / int64(max(1, len(h.callSlots)/h.Pool.Procs))
	if previous := h.nanosPerFrame.Load(); previous > 0 {
		perLine = previous + (perLine-previous)/8
	}
	h.nanosPerFrame.Store(perLine)
}

// canJoinGroup reports whether r is a single line that needs no special treatment.
func (h *Handler) canJoinGroup(r *stream.Record) bool {
	return r.Attempt == 1 && r.KeySlot == 0 && r.Parts == nil && !r.IsFile() && !entersAsReplay(r) &&
		!bytes.Contains(r.Body, newline) && !brokermsg.IsTombstone(r.Body, r.Header)
}

// handleGroup is the SendFunc for g, whose records have passed canJoinGroup. It emits the outputs of each record as soon as
// that is resolved.
func (h *Handler) handleGroup(ctx context.Context, g *docmerge.Group, requests []stream.Record) error {
	var permit *takeover.Permit
	if h.IsSequential() { // A large group may turn out to have slow misses, which other nodes should share.
		permit = takeover.Peek(ctx)
	}
	storage, lines := make([]lineRequest, len(requests)), make([]*lineRequest, len(requests))
	ended := make(chan int, len(lines))
	for i := range lines {
		l, input := &storage[i], g.Input(i)
		l.groupIndex, l.ended = i, ended
		lines[i], l.record, l.blockLine, l.groupPermit = l, requests[i], input.Body, permit
		if h.keyDocument != nil {
			l.keyRequest, _ = h.keyDocument.RequestForLine(ctx, input) // After an error, the request itself is the key.
		}
		h.beginLine(l)
	}
	var resolver sync.WaitGroup
	defer resolver.Wait()
	resolver.Go(func() { h.resolveGroup(ctx, lines) })
	h.emitGroup(ctx, g, lines, ended)
	return nil
}

// emitGroup emits the result of each line whose index arrives on ended. Once the group has lasted for takeover.MaxWait, its
// records no longer wait for each other.
func (h *Handler) emitGroup(ctx context.Context, g *docmerge.Group, lines []*lineRequest, ended <-chan int) {
	timer := time.NewTimer(takeover.MaxWait)
	defer timer.Stop()
	var input stream.Record
	emitted, isSlow := make([]int, 0, len(lines)), false
	for remaining := len(lines); remaining > 0; {
		select { // Every line ends, even if ctx is done.
		case <-timer.C:
			isSlow = true
		case i := <-ended:
			remaining--
			if errors.Is(lines[i].Err, takeover.ErrBusy) {
				g.ReturnUnstarted(i)
				continue
			}
			input = g.Input(i)
			h.tagWithCacheEntry(lines[i], &input)
			if err := g.EmitResult(ctx, h.Role, i, &input, &lines[i].Buffer); err != nil {
				g.Nack(i, err)
			}
			emitted = append(emitted, i)
		}
		for ; isSlow && len(emitted) > 0; emitted = emitted[1:] {
			g.Finish(ctx, emitted[0])
		}
	}
}

// resolveGroup obtains the results of any one line, or of several for which canJoinGroup is true. The caller has called
// beginLine for each.
func (h *Handler) resolveGroup(ctx context.Context, lines []*lineRequest) {
	if len(lines) == 1 {
		h.endLine(lines[0], h.lookUpOrCall(ctx, lines[0]))
		return
	}
	misses, others := h.lookUpGroup(ctx, lines)
	var group sync.WaitGroup
	defer group.Wait()
	for _, l := range others {
		group.Go(func() { h.endLine(l, h.lookUpOrCall(ctx, l)) })
	}
	for len(misses) > 1 {
		isQuick, _ := h.callSpeed()
		if !isQuick { // The group may have been formed during a run of hits, or of quick calls.
			break
		}
		if h.coalescer != nil {
			h.callCoalescedGroup(ctx, misses)
			return
		}
		size := min(len(misses), cap(h.callSlots), workerconfig.WindowRecords)
		h.startChunk(ctx, &group, misses[:size])
		misses = misses[size:]
	}
	for _, l := range misses {
		group.Go(func() { h.endLine(l, h.callAndStore(ctx, l, nil)) })
	}
}

// lookUpGroup completes the lines that have a usable response in the cache. The caller holds the key locks of misses.
// others must be looked up separately, which also reports any error.
func (h *Handler) lookUpGroup(ctx context.Context, lines []*lineRequest) (misses, others []*lineRequest) {
	v, err := h.versions.Current(ctx)
	if err != nil {
		return nil, lines
	}
	cache, servesGroups := v.Cache.(responsecache.GroupMemory)
	if redo, err := h.loadRedo(ctx, v); !servesGroups || redo != nil || err != nil {
		return nil, lines
	}
	keys := make([]responsecache.Key, len(lines))
	for i, l := range lines {
		l.version = v
		l.key = h.requestKey(ctx, l)
		keys[i] = l.key
	}
	lookups, err := cache.RecallGroup(ctx, keys)
	if err != nil {
		return nil, lines
	}
	v.RecordReply()
	for i, l := range lines {
		switch status := lookups[i].Status; {
		case status == responsecache.Hit && h.decodeInto(ctx, l, lookups[i].Response) == nil && h.responses.CheckOutputs(ctx, &l.record, &l.Buffer) == nil:
			h.Tracker.AddCacheHit()
			h.endLine(l, nil)
		case status != responsecache.Miss:
			l.SetOutputs(nil)
			others = append(others, l)
		case l.record.Buffers != nil && !l.record.Buffers.HasOnlyTypedValues(),
			l.record.Header[headerPath] != "" && len(h.earlierKeys(ctx, l)) > 0: // Earlier releases used other keys.
			v.Cache.Release(l.key)
			others = append(others, l)
		default:
			misses = append(misses, l)
		}
	}
	return misses, others
}

// callCoalescedGroup calls and stores lines in mode line, where the coalescer forms the tasks and retries the lines of a
// failed one.
func (h *Handler) callCoalescedGroup(ctx context.Context, lines []*lineRequest) {
	called, startedAt := make(chan *lineRequest, len(lines)), time.Now()
	for _, l := range lines {
		go func() {
			l.Err = h.callWithSlot(ctx, l)
			called <- l
		}()
	}
	unstored := make([]*lineRequest, 0, len(lines))
	for i := range lines {
		if unstored = append(unstored, <-called); i == len(lines)-1 || time.Since(startedAt) >= takeover.SlowCall {
			h.storeGroup(ctx, unstored)
			unstored = unstored[:0]
		}
	}
}

// startChunk waits for the call slots of lines in mode frame. It then calls and stores them on a goroutine of group.
func (h *Handler) startChunk(ctx context.Context, group *sync.WaitGroup, lines taskLines) {
	linesPerSlot := 1
	if h.HasDefaultCapacity() {
		linesPerSlot = cheapLinesPerSlot
	}
	records, calledAt := make([]stream.Record, len(lines)), time.Now()
	release, err := h.acquireSlots(ctx, (len(lines)+linesPerSlot-1)/linesPerSlot)
	for i, l := range lines {
		records[i], l.calledAt = l.record, calledAt
	}
	if err == nil {
		err = lines[0].awaitCallAllowed(ctx)
	}
	group.Go(func() {
		defer release()
		chunk := &callChunk{lines, make([]bool, len(lines)), func(l *lineRequest) { h.storeGroup(ctx, []*lineRequest{l}) }}
		if startedAt := time.Now(); err == nil {
			err = h.Pool.Submit(lines[0].groupPermit.ForRecords(ctx), records, chunk)
			h.finishCall(startedAt, linesPerSlot, release)
		}
		rest := make([]*lineRequest, 0, len(lines))
		for i, l := range lines {
			if !chunk.isSettled[i] {
				l.Err, rest = cmp.Or(err, l.Err), append(rest, l)
			}
		}
		if len(rest) > 0 {
			h.storeGroup(ctx, rest)
		}
	})
}

// callChunk is the lines of one submission in mode frame. It implements pool.Settler.
type callChunk struct {
	taskLines
	isSettled []bool
	complete  func(*lineRequest) // stores the response of one line, if it has one, and ends the line
}

func (c *callChunk) Finish(_ context.Context, i int) { c.settle(i) }

func (c *callChunk) ReturnUnstarted(i int) {
	c.Nack(i, stream.Retry(0, takeover.ErrBusy))
	c.settle(i)
}

func (c *callChunk) settle(i int) {
	c.isSettled[i] = true
	c.complete(c.taskLines[i])
}

// acquireSlots acquires n call slots. The caller must call release at least once, even after an error.
func (h *Handler) acquireSlots(ctx context.Context, n int) (release func(), err error) {
	acquired := 0
	release = sync.OnceFunc(func() {
		for range acquired {
			<-h.callSlots
		}
	})
	if err := wait.Acquire(ctx, h.slotsLock); err != nil {
		return release, err
	}
	defer func() { <-h.slotsLock }()
	for ; acquired < n; acquired++ {
		if err := wait.Acquire(ctx, h.callSlots); err != nil {
			return release, err
		}
	}
	return release, nil
}

// storeGroup stores the good responses of lines that have had their calls, and completes all the lines.
func (h *Handler) storeGroup(ctx context.Context, lines []*lineRequest) {
	h.storing.RLock()
	defer h.storing.RUnlock()
	v := lines[0].version
	mayStore := sync.OnceValue(func() bool { return h.mayStore(ctx, v) })
	good, keys, responses := make([]*lineRequest, 0, len(lines)), make([]responsecache.Key, 0, len(lines)), make([][]byte, 0, len(lines))
	for _, l := range lines {
		if response := h.responseToStore(ctx, l, mayStore); response != nil {
			good, keys, responses = append(good, l), append(keys, l.key), append(responses, response)
		}
	}
	if len(good) > 0 {
		startedAt := time.Now()
		err := v.Cache.(responsecache.GroupMemory).StoreGroup(ctx, keys, responses) // lookUpGroup has checked the type.
		if err == nil {
			h.recordStoreTime(time.Since(startedAt))
			v.RecordReply()
		}
		for i, l := range good {
			if l.Err = err; err == nil {
				l.record.Calls.Take(responsecache.AllCalls) // no longer pending: a retry finds the cached response
				l.Err = h.adoptStored(ctx, l, responses[i])
			}
		}
	}
	for _, l := range lines {
		h.endLine(l, l.Err)
	}
}
