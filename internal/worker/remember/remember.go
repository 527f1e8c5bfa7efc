// Package remember implements the key remember: it calls a program or an endpoint only for the lines whose responses are not
// in the response cache. It defines the cache key of a line (encoding.go), the chunks of a large response (chunks.go), and for which
// version of the role's files a response holds (versions.go). Package responsecache has the interface of the store.
package remember

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/failure/breaker"
	"weir/internal/record/document"
	"weir/internal/record/takeover"
	"weir/internal/responsecache"
	"weir/internal/worker/batch"
	"weir/internal/worker/callee"
	"weir/internal/worker/docmerge"
	"weir/internal/worker/each"
	"weir/internal/worker/endpoint"
	"weir/internal/worker/frame"
	"weir/internal/worker/line"
	"weir/internal/worker/longrun"
	"weir/internal/worker/pool"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

var newline = []byte{'\n'}

// storeWaitDivisor limits how long a finished call still occupies its semaphore slot while its response is being stored.
// The limit is the call's duration divided by storeWaitDivisor. A slow call thus keeps its slot until its response is
// stored, so a crash repeats no more calls than the role has slots. A fast call hardly waits, because waiting would cost
// more than repeating it.
const storeWaitDivisor = 16

// Handler is the handler of a role with remember. It wraps the handler of a program or an endpoint, and calls it
// only for lines that are not in the response cache, so that an expensive call is paid for once.
//
// A semaphore limits the concurrent calls. A line takes one of its slots only after a cache miss, and holds it at most
// until its response is stored.
//
//	Handle ──line──> lookup ──miss──> call slot, rate limit ──> call ──> Store ──> outputs
//	                   └─────────────────────── hit ──────────────────────────────────┘
type Handler struct {
	*callee.Role
	longrun.Control

	inner           stream.Handler     // gets no document or tombstone settings, because Handler applies those itself
	call            callee.Func        // sends one line to inner
	document        *docmerge.Splitter // the settings of a role that treats records as JSON documents; may be nil
	tombstones      bool               // Kafka tombstones (messages without a value) are emitted unchanged
	cacheKeyFields  visibleFields      // which parts of a record go into the cache key
	projectDir      string             // cache keys have the paths of input files relative to this directory
	splitsDocuments bool               // the program takes lines, even those of a document
	batched         bool               // the role sends lines to its program or endpoint in batches
	callsFrames     bool               // the role is a function, or a program in mode frame
	coalescer       *lineCoalescer     // groups waiting lines into one write to the program; nil if each is sent alone
	versions        *versionTracker    // tracks edits of the role's files, each of which starts a new version; nil if nothing is cached

	// responses checks new and cached responses against the key accept. inner does not, so a rejection fails only its own
	// line, also in a shared task. May be nil.
	responses    *callee.Checker
	tagsOutputs  bool         // see tagWithCacheEntry
	flattensJSON bool         // an endpoint's cached responses may be indented, if release 0.5.0 stored them
	replayed     replayedKeys // the lines that a replay of dead letters has requested again

	redo atomic.Pointer[pendingRedo] // nil until the store was asked for it

	// requestContent reduces a line to what an endpoint receives of it. It is nil for programs and batches.
	requestContent func(ctx context.Context, line []byte) []byte
	// keyDocument is document with Remember.KeyBody as its body. It is nil unless a program's body has a credential.
	keyDocument *docmerge.Splitter

	storeNanos atomic.Int64 // smoothed time that storing a response takes

	callSlots chan struct{} // semaphore with one slot for each concurrent call
	// largeBlockLock is held while the lines of a large block are being started. Without it, all such blocks would
	// advance together, and none would be acked.
	largeBlockLock chan struct{}

	// storing is held for reading while a response is checked and stored, and for writing while responses are discarded.
	storing sync.RWMutex

	groupState
}

// ForProgram returns the handler of a program with Remember.
func ForProgram(p *callee.Role, cfg workerconfig.Config, docs *docmerge.Splitter) *Handler {
	h := newCachingHandler(p, *cfg.Remember, docs, p.StderrLog.Log)
	h.useKeyBody(cfg)
	h.tombstones = cfg.Tombstones && (!cfg.Frame || docs != nil)
	cfg.Tombstones = false
	switch {
	case cfg.Line:
		lines := longrun.NewLineHandler(p, cfg)
		h.usePool(lines.Handler, cfg)
		h.splitsDocuments, lines.Protocol.TrackResponses = true, h.trackResponses
		if mayShareTasks := cfg.Batch == nil && !cfg.Remember.Rated && !cfg.NonIdempotent; mayShareTasks && p.Attempts > 1 && h.versions != nil {
			h.coalescer = &lineCoalescer{target: lines.Handler, waiting: make(chan waitingLine)}
		}
	case cfg.Frame:
		h.usePool(longrun.NewFrameHandler(p, cfg).Handler, cfg)
	default:
		h.call = each.NewRunner(p, cfg).HandleOne
	}
	h.batched, h.callsFrames = cfg.Batch != nil, cfg.Frame
	// In mode line the program receives no headers, and only in mode frame does it receive the record's key.
	h.cacheKeyFields = visibleFields{Headers: !cfg.Line, Key: cfg.Frame}
	if h.versions != nil {
		h.allowsGroups = h.coalescer != nil || cfg.Frame && !h.batched && !cfg.Remember.Rated
		h.setsCapacity, h.slotsLock = cfg.Capacity > 0, make(chan struct{}, 1)
	}
	return h
}

// usePool directs the calls to a long-running program.
func (h *Handler) usePool(target *longrun.Handler, cfg workerconfig.Config) {
	h.Control, h.inner, h.call = target.Control, target, target.HandleOne
	if cfg.Batch != nil {
		batcher := batch.ForProgram(target, cfg, nil)
		h.inner, h.call = batcher, batcher.HandleOne
	}
	if h.versions != nil {
		h.versions.Pool = &processVersions{Responded: &h.Pool.RespondedProcesses, MarkOutdated: h.Pool.MarkOutdated}
		h.versions.Imports = h.Imports
	}
}

// ForEndpoint returns the handler of an endpoint with Remember.
func ForEndpoint(target *endpoint.Handler) *Handler {
	h := newCachingHandler(target.Role, *target.Config.Remember, target.Splitter, slog.New(slog.DiscardHandler))
	h.tombstones, h.flattensJSON, h.batched = target.Config.Tombstones, true, target.Config.Batch != nil
	h.cacheKeyFields = visibleFields{Headers: !h.batched}
	if h.batched {
		batcher := batch.ForEndpoint(target, nil, false)
		h.inner, h.call = batcher, batcher.HandleOne
	} else {
		h.inner, h.call, h.requestContent = target, target.HandleOne, target.RequestContentFunc()
	}
	return h
}

func newCachingHandler(p *callee.Role, cfg workerconfig.Remember, d *docmerge.Splitter, log *slog.Logger) *Handler {
	h := &Handler{Role: p, document: d, callSlots: make(chan struct{}, max(cfg.Calls, 1)), largeBlockLock: make(chan struct{}, 1)}
	h.responses, p.Checker = p.Checker, nil
	if cfg.Decide != nil {
		h.versions = &versionTracker{Fingerprint: cfg.Decide, RunFingerprint: cfg.Decide, MaxAge: cfg.MaxAge, Log: log}
		if cfg.DecideInRun != nil {
			h.versions.RunFingerprint = cfg.DecideInRun
		}
		h.projectDir = cfg.ProjectDir
		h.tagsOutputs = !cfg.OutputsCannotFail
	}
	return h
}

// Remember connects the handler to its response cache. The node calls it before each start of the role.
func (h *Handler) Remember(open responsecache.Opener) { h.versions.Reset(open) }

// Run runs the inner handler's processes or connections until ctx is done.
func (h *Handler) Run(ctx context.Context) error {
	if runner, ok := h.inner.(stream.HandlerRunner); ok {
		return runner.Run(ctx)
	}
	<-ctx.Done()
	return context.Cause(ctx)
}

// Hungry reports whether the handler is waiting for input, which means that another call could start immediately.
func (h *Handler) Hungry() bool {
	return len(h.callSlots) < cap(h.callSlots) && (h.Pool == nil || h.batched || h.Pool.Hungry())
}

// mustRunInOrder reports whether the lines of r must wait for earlier lines with the same key. r.KeySlot is the hash
// bucket of the key, or 0 if the record came over an edge without a key.
func (h *Handler) mustRunInOrder(r *stream.Record) bool { return r.KeySlot != 0 && !h.batched }

// Handle processes the records of b concurrently, except that records with the same key run in order.
func (h *Handler) Handle(ctx context.Context, b *stream.Batch) error {
	h.BeginBatch(b)
	return h.FileDocuments.Handle(ctx, b, h.handleBatch)
}

func (h *Handler) handleBatch(ctx context.Context, b *stream.Batch) error {
	handle := callee.WithTombstoneBypass(h.tombstones, h.HandleOne)
	work := func(indexes []int) {
		for _, i := range indexes {
			if err := handle(ctx, b.Records[i], b.To(i)); err != nil {
				b.Nack(i, err)
			}
		}
	}
	if b.Len() == 1 {
		work([]int{0})
		return nil
	}
	var group sync.WaitGroup // its goroutines exit when their records are done, or when ctx is
	byKeySlot := make(map[int][]int)
	together := docmerge.NewGroup(b, h.document)
	defer together.Release()
	for i := range b.Records {
		if r := &b.Records[i]; h.mustRunInOrder(r) {
			byKeySlot[r.KeySlot] = append(byKeySlot[r.KeySlot], i)
		} else if isGrouped := h.allowsGroups && h.canJoinGroup(r) && together.TryAdd(ctx, i); !isGrouped {
			group.Go(func() { work([]int{i}) })
		}
	}
	for _, indexes := range byKeySlot {
		group.Go(func() { work(indexes) })
	}
	together.Flush(ctx, func(ctx context.Context, requests []stream.Record, _ pool.Results) error {
		return h.handleGroup(ctx, together, requests)
	})
	group.Wait()
	return nil
}

// lineRequest is one line to look up or call for, together with its result.
type lineRequest struct {
	callee.Buffer
	record      stream.Record
	blockLine   []byte       // the line from which record.Body was built, in a block or during a redo
	keyRequest  []byte       // replaces record.Body in the cache key; nil without Handler.keyDocument
	calledAt    time.Time    // when the line began to wait for its call; zero after a cache hit
	number      int          // line number within its block, starting at 1
	version     *roleVersion // the role version whose cache was searched; nil if nothing is cached
	releaseSlot func()       // releases the line's call slot; nil if it took none

	key            responsecache.Key      // set together with version
	chunkList      []byte                 // the result of storeChunks, if the response of the line's call is large
	isEntireRecord bool                   // the record has no other line or document
	recordCalls    *responsecache.Attempt // the call counter of the record, while record.Calls counts only this line
	groupPermit    *takeover.Permit       // set if the line is a record of a group, and may go back by itself
	// If the line is a record of a group, endLine sends its index there on ended, which never blocks.
	groupIndex int
	ended      chan<- int
}

// HandleOne processes one record and returns once its outputs are emitted. It iterates over the record's documents twice:
// first to resolve them all concurrently, and then to emit their responses.
func (h *Handler) HandleOne(ctx context.Context, r stream.Record, em stream.Emitter) error {
	if h.document.IsBlock(&r) {
		return h.handleBlock(ctx, &r, em)
	}
	if h.document == nil && !r.IsFile() && bytes.Contains(r.Body, newline) {
		if !r.IsDocument() || h.splitsDocuments {
			return h.handleBlock(ctx, &r, em)
		}
		r.Body = document.Compact(r.Body) // The cache key does not depend on the indentation.
	}
	lines, err := h.splitDocuments(ctx, r)
	if err != nil {
		return err
	}
	if len(lines) == 1 {
		lines[0].isEntireRecord = true
		h.resolve(ctx, lines[0])
	} else if err := h.resolveAll(ctx, slices.Values(lines), func(l *lineRequest) error { return l.Err }); err != nil {
		return err
	}
	return h.emitDocuments(ctx, r, lines, em)
}

// splitDocuments returns a request for each document of r, or one for r itself if the role does not take documents.
func (h *Handler) splitDocuments(ctx context.Context, r stream.Record) ([]*lineRequest, error) {
	var lines []*lineRequest
	err := h.document.EachRequest(ctx, r, func(r stream.Record) error {
		lines = append(lines, &lineRequest{record: r})
		return nil
	})
	if err != nil {
		return nil, err
	}
	h.keepInputsForRedo(ctx, r, lines)
	if remaining := lines; h.keyDocument != nil {
		_ = h.keyDocument.EachRequest(ctx, r, func(r stream.Record) error {
			remaining[0].keyRequest, remaining = r.Body, remaining[1:]
			return nil
		}) // After an error, the request itself is the key.
	}
	return lines, nil
}

// emitDocuments emits the results of lines, which splitDocuments has returned for r.
func (h *Handler) emitDocuments(ctx context.Context, r stream.Record, lines []*lineRequest, em stream.Emitter) error {
	if len(lines) == 1 {
		h.tagWithCacheEntry(lines[0], &r)
	}
	return h.document.EmitResults(ctx, h.Role, r, em, func() *callee.Buffer {
		l := lines[0]
		lines = lines[1:]
		return &l.Buffer
	})
}

// resolve obtains the result of a line, from the cache or by a call.
func (h *Handler) resolve(ctx context.Context, l *lineRequest) {
	h.beginLine(l)
	h.endLine(l, h.lookUpOrCall(ctx, l))
}

// beginLine prepares a line for its lookup. endLine must follow.
//
// For the role's statistics, record.Calls counts the pending calls: those whose responses are not stored yet, so that a
// retry would repeat them. The line gets its own counter, and endLine moves what is still pending to the record's.
func (h *Handler) beginLine(l *lineRequest) {
	l.Buffer = h.NewBuffer()
	l.recordCalls, l.record.Calls = l.record.Calls, l.record.Calls.ForLine()
}

// endLine completes a line, whose error is err.
func (h *Handler) endLine(l *lineRequest, err error) {
	l.Err = err
	if err != nil {
		l.SetOutputs(nil)
	} else if !h.document.Merges() { // Only a merge has a document to drop.
		l.Rewrite(func(o *stream.Out) bool { return o.Port != frame.PortDrop })
	}
	if l.releaseSlot != nil {
		l.releaseSlot()
	}
	l.recordCalls.Add(l.record.Calls.Take(responsecache.AllCalls))
	if l.ended != nil {
		l.ended <- l.groupIndex
	}
}

// lookUpOrCall serves a line from the cache, or makes the call and stores its response. A cache miss locks the key on
// all nodes, so every path after it must call Store or Release.
func (h *Handler) lookUpOrCall(ctx context.Context, l *lineRequest) error {
	if h.versions == nil {
		return h.callAndCheck(ctx, l)
	}
	v, err := h.versions.Current(ctx)
	if err != nil {
		return err
	}
	l.version = v
	l.key = h.requestKey(ctx, l)
	hit, rejected, err := h.lookUp(ctx, l)
	if hit || err != nil {
		return err
	}
	return h.callAndStore(ctx, l, rejected)
}

// callAndStore makes the call for a line whose lookup has missed, and stores the response in place of rejected, if any.
func (h *Handler) callAndStore(ctx context.Context, l *lineRequest, rejected []byte) error {
	l.Err = h.callWithSlot(ctx, l)
	h.storing.RLock()
	defer h.storing.RUnlock()
	v, response := l.version, h.responseToStore(ctx, l, func() bool { return h.mayStore(ctx, l.version) })
	if response == nil {
		return l.Err
	}
	if entersAsReplay(&l.record) {
		h.replayed.Add(&l.record, l.key)
	}
	startedAt := time.Now()
	stored, err := v.Cache.Store(ctx, l.key, response)
	if err != nil {
		return err
	}
	h.recordStoreTime(time.Since(startedAt))
	v.RecordReply()
	l.record.Calls.Take(responsecache.AllCalls) // no longer pending: a retry finds the cached response
	if rejected != nil && bytes.Equal(stored, rejected) {
		return nil // The store has lost the lock.
	}
	return h.adoptStored(ctx, l, stored)
}

// adoptStored continues with the response that the store has returned for l's own. Another node may have stored one first.
func (h *Handler) adoptStored(ctx context.Context, l *lineRequest, stored []byte) error {
	if l.chunkList != nil && bytes.Equal(stored, l.chunkList) {
		return nil
	}
	if err := h.decodeInto(ctx, l, stored); err != errChunkMissing {
		return err
	}
	return nil // The line's own response is the only complete one.
}

// responseToStore checks the result of a line's call, and returns its encoding. If the result must not be cached, it
// releases the line's key and returns nil. It sets l.err if the response is unusable.
func (h *Handler) responseToStore(ctx context.Context, l *lineRequest, mayStore func() bool) []byte {
	l.dropTypesIfUntyped(ctx)
	if succeeded := h.checkAndReportCall(ctx, l); succeeded && !l.record.Calls.IsUncacheable() && mayStore() {
		if !l.IsOnDisk() {
			if response := callee.EncodeOutputs(l.Outs, &l.record); len(response) <= responsecache.MaxResponseBytes {
				return response
			}
		}
		if l.chunkList, l.Err = storeChunks(ctx, l); l.Err == nil {
			return l.chunkList
		}
	}
	l.version.Cache.Release(l.key)
	return nil
}

// mayStore reports whether the responses of calls that have just returned belong to their lines, and to version v.
func (h *Handler) mayStore(ctx context.Context, v *roleVersion) bool {
	mayBeShifted := h.Pool != nil && errors.Is(h.Pool.Failure(), line.ErrSurplus)
	return !mayBeShifted && h.versions.IsStillCurrent(ctx, v)
}

// lookUp puts the cached response for a line into l.outs, and reports whether there is a usable one. rejected is not nil
// if the cache has a response that the caller must replace.
func (h *Handler) lookUp(ctx context.Context, l *lineRequest) (hit bool, rejected []byte, err error) {
	stored, found, err := h.recall(ctx, l)
	replacer, canReplace := l.version.Cache.(responsecache.Replacer)
	for ; err == nil; stored, found, err = replacer.RecallOther(ctx, l.key, rejected) {
		l.version.RecordReply()
		if !found {
			return false, rejected, nil
		}
		err := h.decodeInto(ctx, l, stored)
		if err != nil && err != errChunkMissing {
			return false, nil, err
		}
		if err == nil && !h.mustCallForReplay(l) && h.responses.CheckOutputs(ctx, &l.record, &l.Buffer) == nil {
			h.Tracker.AddCacheHit()
			return true, nil, nil
		}
		isSecondLookup := rejected != nil
		l.SetOutputs(nil)
		rejected = append([]byte{}, stored...) // not nil, even for an empty response
		if isSecondLookup || !canReplace {
			return false, rejected, nil
		}
	}
	return false, nil, err
}

// decodeInto sets the outputs of a line to a cached response. After errChunkMissing, they are unchanged.
func (h *Handler) decodeInto(ctx context.Context, l *lineRequest, stored []byte) error {
	if isChunkList(stored) {
		return h.loadChunks(ctx, l, stored)
	}
	outs, err := callee.DecodeOutputs(stored, &l.record)
	l.SetOutputs(outs)
	if h.flattensJSON && !l.record.IsFile() {
		for i := range l.Outs {
			l.Outs[i].Body = endpoint.FlattenJSON(l.Outs[i].Body, true) // true: the request was one line
		}
	}
	return err
}

// causesDeadLetter reports whether the outputs of l will make it a dead letter. Such a response is not cached, so that a
// replay of the dead letter makes a new call. Outputs that cannot be read count too.
func (h *Handler) causesDeadLetter(l *lineRequest) bool {
	return l.ForEach(func(o stream.Out) error {
		if o.Port == stream.PortDead || h.document.Merges() && !h.document.CanMerge(o) {
			return errDeadOutput
		}
		return nil
	}) != nil
}

var errDeadOutput = errors.New("the output makes a dead letter")

// CallSlots implements takeover.SlotReporter.
func (h *Handler) CallSlots() takeover.Slots {
	slots := takeover.Slots{Calls: cap(h.callSlots)}
	if h.batched || h.callsFrames {
		slots = takeover.SlotsOf(h.inner)
	}
	slots.HasCache, slots.CacheTime = true, 2*time.Duration(h.storeNanos.Load()) // A lookup takes at most as long as a write.
	return slots
}

// recordStoreTime updates storeNanos.
func (h *Handler) recordStoreTime(took time.Duration) {
	previous := h.storeNanos.Load()
	h.storeNanos.Store(previous + (int64(took)-previous)/4)
}

// permit returns the permit to return the record of a line that waits for a call slot, or nil.
func (l *lineRequest) permit(ctx context.Context) *takeover.Permit {
	if !l.isEntireRecord {
		return l.groupPermit
	}
	return takeover.Peek(ctx)
}

// ConsumesFileRefs implements fileref.Consumer. Only mode each has no inner handler. The body of a reference has the file's
// digest, so the cache key follows the content.
func (h *Handler) ConsumesFileRefs() bool {
	return h.inner == nil && h.document == nil || h.Role.ConsumesFileRefs()
}

// CalledService describes the program or the endpoint behind the response cache.
func (h *Handler) CalledService() (breaker.Service, bool) {
	s, _ := breaker.ServiceOf(h.inner) // inner is nil in mode each.
	s.Caches = true
	return s, true
}

// checkAndReportCall sets l.err if the key accept rejects the response to a line's call, and tells the role's breaker of a
// success. It must precede the storing of the response, during which later calls may fail and open the breaker.
func (h *Handler) checkAndReportCall(ctx context.Context, l *lineRequest) (succeeded bool) {
	if l.Err == nil {
		l.Err = h.responses.CheckOutputs(ctx, &l.record, &l.Buffer)
	}
	if succeeded = l.Err == nil && !h.causesDeadLetter(l); succeeded && !jsonl.IsBlank(l.record.Body) {
		guard, _ := breaker.GuardOf[stream.Record](ctx)
		guard.Succeeded(&l.record)
	}
	return succeeded
}
