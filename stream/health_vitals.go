package stream

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/health"
	"weir/stream/wire"
	"weir/topology"
)

// An inlet counts how its handler fares, and tells its senders. They cannot count for themselves: a dead letter and a tombstone are
// acked like any record, and a keyed record is retried without a nack.

const (
	// rateCalls is how many calls the rate of failures is averaged over.
	rateCalls = 64
	// vitalsEvery is how often a link reports that all is still well.
	vitalsEvery = 100 * time.Millisecond
	// vitalsReasonMax is how many bytes of a reason go into the evidence.
	vitalsReasonMax = 200
	// outPause is the pause before a node that is out retries a keyed record.
	outPause = time.Second
	// The last attempt of a keyed record waits until graceMin after the first failure of a streak, so that other keys have their turn.
	// If these fail too, it waits for the senders' verdict, until graceMax.
	graceMin = 300 * time.Millisecond
	graceMax = 30 * time.Second
)

// vitals is the health of an inlet's handler. It is safe for concurrent use.
type vitals struct {
	mu    sync.Mutex
	now   health.Vitals
	since time.Time // The streak began then.
	fit   time.Time // The newest call that has passed began then.

	// A slot counts towards the streak once, and only if one of its records has had its first attempt during the streak.
	// So the retries of a few bad records do not look like a broken node. From health.MinFailureStreak on, it counts again after a last attempt.
	fresh, counted [topology.Slots]bool
	// The node has few keys unless health.MinFailedKeys slots have had a record pass of late. served collects them.
	served    []int
	manyUntil uint64
}

// note counts a call of the handler. It has passed if it has handled a record, or found one to be bad.
func (v *vitals) note(b *Batch) {
	if b.refusal() != nil || b.halted() { // No handler has had it, or could finish it.
		return
	}
	var failure error
	for _, e := range b.emitters[:len(b.Records)] {
		failure = e.failure()
		if failure == nil {
			break
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	weight := 1 / float64(min(v.now.Passed+v.now.Failed+1, rateCalls))
	if failure != nil {
		_, v.now.Later = RetryAfter(failure)
	}
	v.now.Rate = average(v.now.Rate, weight, failure != nil)
	v.now.BlameRate = average(v.now.BlameRate, weight, failure != nil && !v.now.Later)
	if b.in.standing() == health.Ejected { // Its failures say nothing about the records, so they must not excuse a peer later.
		v.now.Rate = 0
		v.now.BlameRate = 0
	}
	if failure == nil {
		v.now.Passed++
		v.noteServed(b)
		if b.began.After(v.fit) {
			v.fit = b.began
		}
		if !b.keyed || !b.began.Before(v.since) { // An earlier call may have begun before the node broke.
			v.now.Streak = 0
			v.now.Reason = ""
		}
		return
	}
	if v.now.Streak == 0 {
		v.since = time.Now()
		clear(v.fresh[:])
		clear(v.counted[:])
	}
	v.now.Failed++
	v.now.Reason = brief(failure)
	if !b.keyed || v.newSlot(b) || v.now.Passed == 0 || health.IsLocal(failure) {
		v.now.Streak++
	}
	for _, t := range b.trees {
		r, _ := t.link()
		wait.Notify(r.wake)
	}
}

// average adds a call to a moving rate.
func average(rate, weight float64, counts bool) float64 {
	switch {
	case counts:
		return rate + weight*(1-rate)
	case rate < 1e-6: // Subnormal numbers are slow.
		return 0
	}
	return rate - weight*rate
}

func (v *vitals) noteServed(b *Batch) {
	for i := 0; b.keyed && i < len(b.Records) && len(v.served) < health.MinFailedKeys; i++ {
		if slot := int(b.emitters[i].slot); !slices.Contains(v.served, slot) {
			v.served = append(v.served, slot)
		}
	}
	if len(v.served) == health.MinFailedKeys {
		v.served = v.served[:0]
		v.manyUntil = v.now.Passed + rateCalls/2
	}
}

// failure returns why the handler has failed on a record, unless it has blamed the record. On its last attempt a block fails line
// by line, so it has also failed if it gave nothing but dead letters then.
func (e *emitter) failure() error {
	if e.nack != nil && !IsPoison(e.nack) {
		return e.nack
	}
	if len(e.unrouted) == 0 || e.has || e.unrouted[0].Header[HeaderAttempts] != strconv.Itoa(e.b.in.cfg.Attempts) {
		return nil
	}
	return errors.New(e.unrouted[0].Header[HeaderReason])
}

// newSlot reports whether a batch has a slot that is yet to count towards the streak, and counts it.
func (v *vitals) newSlot(b *Batch) (found bool) {
	// An order has one slot, and an owner may have too few for a verdict. Then each record counts, when it first fails alone.
	g := b.in.cfg.Gather
	ordered := g != nil && g.Order
	if ordered || v.now.Passed >= v.manyUntil && !v.now.Later {
		return v.now.Later || b.Records[0].Attempt == min(2, b.in.cfg.Attempts)
	}
	for i, e := range b.emitters[:len(b.Records)] {
		v.fresh[e.slot] = v.fresh[e.slot] || b.Records[i].Attempt == 1
		if !found && v.fresh[e.slot] && !v.counted[e.slot] {
			v.counted[e.slot] = true
			found = true
		}
		if v.now.Streak >= health.MinFailureStreak && b.Records[i].Attempt == b.in.cfg.Attempts && !v.now.Later { // The next record is new evidence.
			v.fresh[e.slot] = false
			v.counted[e.slot] = false
		}
	}
	return found
}

// brief returns an error as one short line. A program's last words say the most, so the middle is cut.
func brief(err error) string {
	text := strings.Join(strings.Fields(err.Error()), " ")
	if len(text) > vitalsReasonMax {
		text = text[:vitalsReasonMax/4] + "..." + text[len(text)-vitalsReasonMax*3/4:]
	}
	return strings.ToValidUTF8(text, "")
}

func (v *vitals) get() (health.Vitals, time.Time) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.now, v.since
}

// passedAfter reports whether a call that began after that time has passed.
func (v *vitals) passedAfter(t time.Time) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.fit.After(t)
}

func (v *vitals) hasManyKeys() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.now.Passed < v.manyUntil
}

// health returns the vitals of the role on this node, and whether its sink is writing.
func (in *Inlet) health() (v health.Vitals, writing bool) {
	v, _ = in.vitals.get()
	if sink, ok := in.cfg.Handler.(*SinkHandler); ok {
		writing = sink.writes.describe(&v)
	}
	return v, writing
}

// standing is the worst verdict of the inlet's senders.
func (in *Inlet) standing() health.Standing { return health.Standing(in.verdict.Load()) }

// Probe reports whether the senders take this node for sick. They pace its records then, so a handler need not back off.
func (b *Batch) Probe() bool { return b.in != nil && b.in.standing() >= health.Suspect }

// noteStanding applies a STANDING.
func (r *Receiver) noteStanding(s health.Standing) {
	in := r.in
	r.standing.Store(uint32(s))
	wait.Notify(r.wake)
	in.mu.Lock()
	in.sumStandings()
	if s == health.Ejected {
		clear(in.blames)
	}
	in.mu.Unlock()
	r.abandonWrite()
}

// abandonWrite ends a sink's Write if the sender has taken this node out. Such a sender ends its link to take the records back.
func (r *Receiver) abandonWrite() {
	if sink, ok := r.in.cfg.Handler.(*SinkHandler); ok && r.standing.Load() == uint32(health.Ejected) {
		sink.writes.abandon()
	}
}

// sumStandings finds the worst verdict. The caller has mu.
func (in *Inlet) sumStandings() {
	worst := uint32(health.Unrated)
	for _, r := range in.links {
		worst = max(worst, r.standing.Load())
	}
	in.verdict.Store(worst)
}

// awaitsVerdict reports whether the last attempt of a keyed record must wait, since this node may be to blame.
func (in *Inlet) awaitsVerdict() bool {
	v, since := in.vitals.get()
	age := time.Since(since)
	switch in.standing() {
	case health.Healthy, health.Suspect:
		return v.Streak > 0 && age < graceMin || v.FailsKeys() && age < graceMax
	case health.FailingLikePeers: // The first two failures of a new node are too few to be doubted, and the verdict on the next ones may be under way.
		return v.Passed == 0 && age < holdFor
	}
	return false
}

// vitalsSent is what a link has told its sender. Only the ack writer uses it.
type vitalsSent struct {
	health.Vitals
	at time.Time
}

// appendVitals appends a VITALS if there is news. A node without peers reports only trouble, in case a STANDING is stuck behind records.
func (r *Receiver) appendVitals(frames []byte) []byte {
	v, _ := r.in.health()
	if !r.isNews(v) {
		return frames
	}
	sent := &r.vitals
	now := time.Now()
	urgent := v.Failed != sent.Failed || v.Streak != sent.Streak || sent.Passed == 0 || r.standing.Load() >= uint32(health.Suspect)
	if !urgent && now.Sub(sent.at) < vitalsEvery {
		return frames
	}
	*sent = vitalsSent{v, now}
	return wire.AppendVitals(frames, v)
}

func (r *Receiver) isNews(v health.Vitals) bool {
	return (r.standing.Load() != uint32(health.Unrated) || v.Troubled() || r.vitals.Troubled()) && v != r.vitals.Vitals
}

// owesVitals reports whether the ack writer must keep its timer for them. A sender that thinks ill of the node must hear of its recovery,
// even if the records that show it come on another link.
func (r *Receiver) owesVitals() bool {
	v, writing := r.in.health()
	return writing || r.isNews(v) || r.standing.Load() >= uint32(health.FailingLikePeers)
}
