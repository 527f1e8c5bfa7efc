package receive

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/record/chunksize"
	"weir/stream/internal/batching"
	"weir/stream/internal/link"
	"weir/stream/wire"
)

// Work stealing evens out the load among the nodes of a role, so that a slow node does not delay the end of a run. This
// file is the side of the inlet, which receives a role's records on one node. The inlet:
//
//   - grants little credit, and gives its handler few records in advance (steal_intake.go);
//   - reports to its senders when it is backlogged or idle, and how fast it is. A report of a backlog is called an offer,
//     because it invites the sender to move that work to another node;
//   - returns queued records when a sender recalls them.
//
// All messages of work stealing travel in SHARE frames (wire.Share). The senders make all decisions. A record that a
// handler has already taken cannot be returned, but other processes and other nodes can help with chunks of its lines.
//
// A handler loop is a goroutine that takes batches from the inlet's queue and calls the handler. The handler may pass
// them to processes of the role's program. The role's capacity is the most records that its handlers may hold at a time.

const (
	// backlogCheckInterval is how often a busy inlet checks whether it is backlogged.
	backlogCheckInterval = 25 * time.Millisecond
	// backlogThreshold is how long work must wait before it is offered to other nodes. It also limits the amount of
	// work in one batch.
	backlogThreshold = 50 * time.Millisecond
	// minCreditPerProcess is the minimum credit for each process of a program that receives its records in batches, in a
	// role with a single node. It is half of the records that such a process may hold by default.
	minCreditPerProcess = 128
	// speedReportInterval is the minimum time between two speed reports on a link.
	speedReportInterval = 100 * time.Millisecond
)

// workStealer is the work stealing state of an inlet. Protected by Inlet.mu.
type workStealer struct {
	inlet           *Inlet
	ctx             context.Context // the context of Inlet.Run; nil until that is called
	enabled         bool            // the role has other nodes; see Inlet.Share
	isAlone         bool            // the role has no other nodes, and enabled only limits its intake; see Inlet.LimitIntake
	queueing        queueingHandler // nil unless records can queue inside the handler
	timer           *time.Timer
	checkScheduled  bool      // the timer is running
	firstBatchAt    time.Time // when a handler got the first record
	responsePending bool      // some link's sender may be waiting for a report; see idleRequested and recalled in linkStealState

	batches          []*chunkedBatch // batches that others may help with, oldest first
	stolenChunks     int             // chunks of those batches that are at helper nodes
	remoteExecutions int             // chunks that this node is running for other nodes
	chunkLines       int             // lines per chunk: as many as the handler processes in targetChunkTime
	localChunks      int             // chunks of those batches that are running on this node

	sizer         chunksize.Sizer // replaces chunkLines if Sharing.Blocks is set
	splitDisabled bool            // a block's outputs were too large to buffer, so blocks are no longer split

	lookahead batching.Lookahead // for a handler that reports its slots
	// recordLines is the number of lines of the latest record, in a role with batches.
	recordLines int
	// finishedRecords counts the busy records whose handler has returned, and whose outputs may be waiting for credit. It is
	// raised without the lock.
	finishedRecords atomic.Int32

	handledHistory [2]uint64 // the total of records handled, as of the last two backlog checks, older first
	wantsInput     bool      // some process had read all its input at the last check
	inputLimitStep int       // how much inputLimit grows; doubles at each check at which the handler wants input
	inputLimit     int       // how many records a queueingHandler may hold while its processes want input
}

// linkStealState is the work stealing state of one inbound link. Inlet.mu protects all fields except reader.
type linkStealState struct {
	link.ReceiveOnly // SHARE frames must stay in order with the ACKs, so sendShare queues them there.

	receiver      *Receiver
	reader        wire.ShareReader
	idleRequested bool // the sender is waiting for a wire.ShareIdle
	recalled      bool // the sender has recalled records, and is waiting for a wire.ShareSpeed
	offeredAt     time.Time
	stolen        map[uint64]*workChunk         // this node's chunks that are at helpers, by task ID
	executions    map[uint64]context.CancelFunc // tasks that this node runs as a helper, by task ID
	speed         speedSample

	reportedBatchSize int // the Count of the last wire.ShareBatchSize
}

// speedSample accumulates the handlers' work since the last speed report on a link.
type speedSample struct {
	since          time.Time
	records, bytes int
	total, fastest time.Duration
}

// Share turns work stealing on or off. It should be on if the role has other nodes that could take any of its records.
// It has no effect on a sink, a merge or an ordered role.
func (in *Inlet) Share(on bool) { in.setSharing(on, false) }

// LimitIntake replaces Share for a role without other nodes, whose senders choose among jobs. The role accepts as few records
// in advance as with work stealing, since it takes those in the order of their arrival.
func (in *Inlet) LimitIntake() { in.setSharing(true, true) }

func (in *Inlet) setSharing(on, isAlone bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	ws := &in.stealer
	ws.isAlone = isAlone
	if on == ws.enabled || in.cfg.Serial || in.assembly != nil { // a sink, or a merge or an ordered role
		return
	}
	ws.enabled = on
	// Records can queue inside the handler if the number of handler loops is not fixed (HandlerLoops is 0), and if the role's
	// capacity exceeds what it can work on at a time.
	if in.cfg.HandlerLoops == 0 && ws.concurrency() < in.cfg.Capacity {
		ws.queueing, _ = in.cfg.Handler.(queueingHandler)
	}
	ws.adjustMinCredit()
	in.credit.Total = in.credit.MinTotal
	ws.scheduleCheck()
	in.mu.WakeDispatcher()
}

// isEnabled reports whether the role has other nodes that could take its records. It acquires Inlet.mu.
func (ws *workStealer) isEnabled() bool {
	ws.inlet.mu.Lock()
	defer ws.inlet.mu.Unlock()
	return ws.enabled && !ws.isAlone
}

// concurrency returns the number of batches that the role can work on at a time.
func (ws *workStealer) concurrency() int { return ws.inlet.pool.Meter.Handlers }

// adjustMinCredit lowers the least credit that the inlet grants, so that slow records do not pile up on this node. The
// minimum becomes a part of what the handlers can finish in link.MaxCreditDuration. It never rises above its default, and it
// has a floor that keeps the handlers busy. A role with a rate limit is left alone, because Inlet.SetRate sets its minimum.
func (ws *workStealer) adjustMinCredit() {
	in := ws.inlet
	if in.rate.PerSecond > 0 {
		return
	}
	in.credit.MinTotal = link.NewCreditPool(in.cfg.Capacity).MinTotal
	if slots := ws.slots(); slots.Calls > 0 {
		records := max(ws.lookahead.RecordsIn(link.MaxCreditDuration/2, slots), 2*ws.lookahead.RoundRecords(slots))
		in.credit.MinTotal = min(in.credit.MinTotal, uint64(records))
	} else if ws.enabled {
		in.credit.MinTotal = min(in.credit.MinTotal, max(in.pool.UsefulCredit()/4, uint64(2*ws.concurrency())))
	} else if in.cfg.HandlerLoops > 0 && in.cfg.Procs > 0 {
		// The role has a single node, and its processes receive records in batches. Its capacity, from which the default minimum
		// follows, is large enough for fast records. That many slow records would queue for minutes.
		in.credit.MinTotal = min(in.credit.MinTotal, max(in.pool.UsefulCredit()/4, uint64(max(minCreditPerProcess*in.cfg.Procs, in.cfg.Capacity/2))))
	}
	in.credit.Total = max(in.credit.Total, in.credit.MinTotal)
}

// maxBatchSize returns how many records the next batch may have. Batches are kept short, because no other node can take
// over some of a batch's records.
func (ws *workStealer) maxBatchSize() int {
	if timePerRecord := ws.inlet.pool.ServiceTime; ws.enabled && timePerRecord > 0 {
		return max(int(backlogThreshold/timePerRecord), 1)
	}
	return batching.MaxRecords
}

// onBatchTaken is called when a handler loop has taken a batch. It sets b.receiver if the batch takes part in work
// stealing.
func (ws *workStealer) onBatchTaken(b *handlerBatch, now time.Time) {
	b.receiver = nil
	b.permit.IsGranted.Store(ws.mayReturn(b))
	b.busyAtStart = max(ws.heldRecords(), 1)
	if !ws.enabled && !ws.canSplitBlocks() || b.HasKeyed {
		return
	}
	b.receiver, _ = inboundLink(b.Trackers[0]) // the link on which the batch arrived
	b.timedUnits = b.Len()                     // The call's duration is later divided by this number, to get the time per record.
	if !ws.enabled {
		return
	}
	if ws.firstBatchAt.IsZero() {
		ws.firstBatchAt = now
	}
	ws.reportBatchSize(b)
	ws.scheduleCheck()
}

// scheduleCheck starts the timer for checkBacklog, unless it is running.
func (ws *workStealer) scheduleCheck() {
	switch {
	case ws.checkScheduled:
	case ws.timer == nil:
		ws.timer = time.AfterFunc(backlogCheckInterval, ws.checkBacklog) // the callback never blocks
	default:
		ws.timer.Reset(backlogCheckInterval)
	}
	ws.checkScheduled = true
}

// checkBacklog offers waiting work to the senders, and expires stolen tasks whose helpers take too long. It repeats for
// as long as handlers have records.
func (ws *workStealer) checkBacklog() {
	in := ws.inlet
	in.mu.Lock()
	queueing := ws.queueing
	in.mu.Unlock()
	wantsInput := queueing != nil && queueing.Hungry()
	in.mu.Lock()
	defer in.mu.Unlock()
	ws.checkScheduled = false
	now := time.Now()
	if queueing != nil || ws.slots().Calls > 0 {
		ws.adjustInputLimit(wantsInput && (in.pool.Handled > 0 || now.Sub(ws.firstBatchAt) >= warmupPeriod))
	}
	if in.closed || in.pool.BusyRecords == 0 || !ws.enabled && ws.stolenChunks == 0 {
		return
	}
	ws.scheduleCheck()
	for _, rb := range in.queue {
		ws.offerWork(rb.receiver, rb.receivedAt, now)
	}
	for _, cb := range ws.batches {
		cb.cancelExpired(now)
		ws.offerWork(cb.batch.receiver, cb.batch.StartedAt, now)
	}
}

// offerWork reports to a link's sender that some of its work has been waiting since the given time. The reports become
// less frequent as the wait grows.
func (ws *workStealer) offerWork(r *Receiver, since, now time.Time) {
	age := now.Sub(since)
	interval := min(max(age/8, backlogThreshold), link.KeepaliveInterval)
	// Under a steady overload, every link always has queued records. An offer of those stays valid for two keepalive intervals.
	if len(ws.batches) == 0 && ws.inlet.writeDelay.IsActive() {
		interval = link.KeepaliveInterval
	}
	if age < backlogThreshold || now.Sub(r.steal.offeredAt) < interval {
		return
	}
	r.steal.offeredAt = now
	wait.Notify(r.capacityFreed) // Wake the goroutine that reads the link, because shouldReadAhead may be true now.
	var kinds uint64
	if r.link.Queued() > 0 {
		kinds = wire.OfferQueued
	}
	for _, cb := range ws.batches {
		if cb.batch.receiver == r {
			kinds |= cb.offerKind(now)
		}
	}
	if kinds != 0 && !ws.inlet.pause.IsOn {
		// Report the backlog: Count carries the kinds of work, and Width the number of records that can run at a time.
		width := max(ws.concurrency(), ws.lookahead.RoundRecords(ws.slots()))
		r.sendShare(wire.Share{Kind: wire.ShareBehind, Count: kinds, Width: uint64(width)})
	}
}

// shouldReadAhead reports whether links should keep reading although records are queued, because a recall or a helper's
// result may follow the unread batches. Reading ahead uses at most a quarter of the memory budget. While a handler
// waits for a helper's result, only credit and the senders' windows limit it.
func (ws *workStealer) shouldReadAhead() bool {
	in := ws.inlet
	if ws.stolenChunks > 0 {
		return true
	}
	if !ws.enabled || in.pause.IsOn || len(in.queue) == 0 || time.Since(in.queue[0].receivedAt) < backlogThreshold {
		return false
	}
	bytes := 0
	for _, r := range in.links {
		bytes += r.bufferedBytes
	}
	return int64(bytes) < in.cfg.Budget.Max()/4
}

// onBatchFinished records how long the handler took for a batch, of which it handled the given number of records.
func (ws *workStealer) onBatchFinished(b *handlerBatch, handled int, took time.Duration) {
	if handled > 0 {
		ws.lookahead.RecordCall(ws.slots(), took, b.busyAtStart)
	}
	if b.receiver != nil || ws.inlet.cfg.HandlerLoops > 0 && ws.inlet.cfg.Procs > 0 {
		ws.adjustMinCredit()
	}
	if b.receiver == nil {
		return
	}
	if handled == b.Len() && b.timedUnits > 0 {
		ws.recordSpeed(b.receiver, b.timedUnits, b.Bytes, b.StartedAt, took)
	}
}

// recordSpeed records how long the handler took for some records of a link, and sends a speed report if one is due.
// With Sharing.Lines, each line counts as a record.
func (ws *workStealer) recordSpeed(r *Receiver, records, bytes int, startedAt time.Time, took time.Duration) {
	perRecord := took / time.Duration(records)
	// Size the chunks to take targetChunkTime. A measurement of a few records is unreliable, so it cannot raise the size beyond
	// four times their number.
	ws.chunkLines = min(int(targetChunkTime/max(perRecord, 1)), max(ws.chunkLines, 4*records))
	if !ws.enabled {
		return
	}
	sample := &r.steal.speed
	if sample.records == 0 || perRecord < sample.fastest {
		sample.fastest = perRecord
	}
	sample.records += records
	sample.bytes += bytes
	sample.total += took
	if now := startedAt.Add(took); r.steal.recalled || now.Sub(sample.since) >= speedReportInterval {
		// Width is the number of handlers, Count the mean record size, and Mean and Least the time per record.
		r.sendShare(wire.Share{
			Kind: wire.ShareSpeed, Width: uint64(ws.concurrency()), Count: uint64(sample.bytes / sample.records),
			Mean: sample.total / time.Duration(sample.records), Least: sample.fastest,
		})
		*sample = speedSample{since: now}
	}
}

// reportIdle sends the reports that senders are waiting for: that the role is idle, or that a handler has returned
// since a recall. If handlerReturned is set, it first starts waiting chunks on the freed process.
func (ws *workStealer) reportIdle(handlerReturned bool) {
	if handlerReturned && len(ws.batches) > 0 {
		ws.startLocalChunks()
	}
	if !ws.responsePending {
		return
	}
	in := ws.inlet
	free := ws.freeRecords()
	idle := free > 0 && len(in.queue) == 0 && !in.pause.IsOn && !in.rate.IsThrottled()
	ws.responsePending = false
	for _, r := range in.links {
		if r.steal.recalled && handlerReturned {
			r.steal.recalled = false
			r.sendShare(wire.Share{Kind: wire.ShareSpeed}) // without a sample, this only says that a handler has returned
		}
		if r.steal.idleRequested && idle {
			r.steal.idleRequested = false
			r.sendShare(wire.Share{Kind: wire.ShareIdle, Count: uint64(free)})
		}
		ws.responsePending = ws.responsePending || r.steal.idleRequested || r.steal.recalled
	}
}

func (*linkStealState) Handles(t wire.Type) bool { return t == wire.TypeShare }

// HandleFrame processes a SHARE frame from the sender.
func (l *linkStealState) HandleFrame(_ wire.Type, body []byte) error {
	r := l.receiver
	m, err := l.reader.Read(body)
	if err != nil {
		return fmt.Errorf("share: %w", err)
	}
	r.inlet.mu.Lock()
	defer r.inlet.mu.Unlock()
	if r.closed || r.inlet.closed {
		return nil
	}
	switch ws := &r.inlet.stealer; m.Kind {
	case wire.ShareAsk: // the sender wants to know when this node is idle
		r.steal.idleRequested = true
		ws.responsePending = true
		ws.reportIdle(false)
	case wire.ShareRecall:
		ws.returnQueued(r, m.Count)
	case wire.ShareInputStarted:
		r.inlet.inputStart.mark()
	case wire.ShareBorrow: // a helper wants some of this node's work
		ws.handleStealRequest(r, m)
	case wire.ShareLoan: // the input of a task that this node runs as a helper
		return ws.startRemoteExecution(r, m)
	case wire.ShareResult, wire.ShareOver: // a task has finished, or is cancelled
		return ws.handleTaskEnd(r, m)
	}
	return nil
}

// returnQueued responds to a recall by returning the oldest count of the link's records that no handler has taken, or all if
// count is 0. It ignores the recall if the handlers are free to take them now.
func (ws *workStealer) returnQueued(r *Receiver, count uint64) {
	in := ws.inlet
	if queued := r.link.Queued(); count == 0 || count > queued {
		count = queued
	}
	canStartNow := in.pool.BusyRecords == 0 || ws.freeRecords() > 0 && !in.isIntakeBlocked()
	if count == 0 || in.pause.IsOn || canStartNow {
		return
	}
	in.dropQueuedRecords(r, count)
	r.steal.offeredAt = time.Time{}                                                          // Offer the rest at the next check.
	r.sendShare(wire.Share{Kind: wire.ShareReturned, ID: r.link.TakenBelow(), Count: count}) // ID is the first returned record
	r.steal.recalled = true
	ws.responsePending = true
	r.link.Take(count)
	r.sendCredit()
}

// sendShare makes the ack writer send a SHARE message.
func (r *Receiver) sendShare(m wire.Share) {
	r.mu.Lock()
	r.acks.Before = m.Append(r.acks.Before)
	r.mu.Unlock()
	if m.Kind != wire.ShareSpeed && m.Kind != wire.ShareBehind {
		wait.Notify(r.urgentWrite)
	}
	wait.Notify(r.wakeWriter)
}
