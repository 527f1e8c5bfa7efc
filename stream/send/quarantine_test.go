package send

import (
	"slices"
	"testing"
	"time"

	"weir/stream/datapath"
	"weir/stream/internal/link"
	"weir/stream/wire"
	"weir/topology"
)

// This test checks the quarantine state that a record gets when its link closes.
func TestClassifyRecordsOfClosedLink(t *testing.T) {
	others := []nodeDeath{{"a", 7}, {"b", 8}}
	of := func(level quarantineState, deaths ...nodeDeath) *crashHistory {
		return &crashHistory{state: level, deaths: deaths}
	}
	for _, c := range []struct {
		name     string
		ended    bool // the peer closed the link gracefully
		suspects int  // number of suspects on the link
		sent     uint64
		taken    uint64
		cleared  uint64
		handled  bool
		before   *crashHistory
		want     *crashHistory
		pending  bool
	}{
		{name: "taken", sent: 1, taken: 1, want: of(stateSuspect)},
		{name: "taken, the peer lives", ended: true, sent: 1, taken: 1},
		{name: "handled", sent: 1, taken: 1, handled: true},
		{name: "handled, suspected before", sent: 1, taken: 1, handled: true, before: of(stateSuspect, others...)},
		{name: "not written"},
		{name: "not written, a suspect", suspects: 1, before: of(stateSuspect, others...), want: of(stateSuspect, others...)},
		{name: "not taken", sent: 1, want: of(stateExposed)},
		{name: "not taken, twice", sent: 1, before: of(stateExposed), want: of(stateSuspect)},
		{name: "a suspect that nobody handles yet", suspects: 1, sent: 1, taken: 1,
			before: of(stateSuspect, others...), want: of(stateSuspect, others...)},
		{name: "the only suspect", suspects: 1, sent: 1, taken: 1, cleared: 1, before: of(stateSuspect), want: of(stateIsolated, nodeDeath{"c", 9})},
		{name: "the only suspect, the peer lives", ended: true, suspects: 1, sent: 1, taken: 1,
			before: of(stateSuspect, others...), want: of(stateSuspect, others...)},
		{name: "one of two suspects", suspects: 2, sent: 1, taken: 1, cleared: 1, before: of(stateSuspect), want: of(stateIsolated)},
		{name: "isolated, the third time", suspects: 1, sent: 1, taken: 1, cleared: 1, before: of(stateIsolated, others...),
			want: of(stateIsolated, nodeDeath{"a", 7}, nodeDeath{"b", 8}, nodeDeath{"c", 9}), pending: true},
		{name: "isolated, again in the same incarnation", suspects: 1, sent: 1, taken: 1, cleared: 1,
			before: of(stateIsolated, nodeDeath{"a", 7}, nodeDeath{"c", 9}), want: of(stateIsolated, nodeDeath{"a", 7}, nodeDeath{"c", 9})},
	} {
		if c.before != nil {
			c.before.deaths = slices.Clone(c.before.deaths)
		}
		s := &Sender{edge: &outboundEdge{quarantine: quarantine{maxAttempts: 3, inflight: c.suspects}}, link: sendStateWith(t, c.sent, c.taken), peer: "c", incarnation: 9}
		s.suspects.count, s.suspects.confirmedBelow = c.suspects, c.cleared
		q := &s.edge.quarantine
		ended := q.newClassifier(s, !c.ended)
		u := &unassignedRecord{crashes: ended.classify(&windowEntry{crashes: c.before}, stageIfHandled[c.handled], 0)}
		kept := q.admitIfSuspect(u, nil)
		if got := u.crashes; (got == nil) != (c.want == nil) ||
			got != nil && (got.state != c.want.state || !slices.Equal(got.deaths, c.want.deaths)) {
			t.Errorf("%s: %+v, want %+v", c.name, got, c.want)
		}
		if kept != c.want.isQuarantined() || (len(q.pendingSuspects) == 1) != c.pending || len(q.readyToSend) == 1 != (kept && !c.pending) {
			t.Errorf("%s: %d wait, %d are pending, want pending: %v", c.name, len(q.readyToSend), len(q.pendingSuspects), c.pending)
		}
	}
	s := &Sender{edge: &outboundEdge{quarantine: quarantine{maxAttempts: 3}}, capacity: 2}
	s.link = sendStateWith(t, 5, 0)
	ended := s.edge.quarantine.newClassifier(s, true)
	suspects := 0
	for seq := range uint64(5) {
		if ended.classify(&windowEntry{}, stageIfHandled[seq == 1], seq).isQuarantined() {
			suspects++
		}
	}
	if suspects != 2 {
		t.Errorf("%d of five records are suspects that nobody is known to have taken, want the capacity, 2", suspects)
	}
}

// This test checks what happens to pending suspects, depending on which nodes have links.
func TestResolvePendingSuspects(t *testing.T) {
	const waits, goesOn, condemned = "waits", "goes on", "is condemned"
	link := func(peer topology.NodeID, incarnation uint64) *Sender {
		return &Sender{peer: peer, incarnation: incarnation}
	}
	now := time.Now()
	for _, c := range []struct {
		name   string
		steady time.Duration
		waited time.Duration
		links  []*Sender
		want   string
	}{
		{"nobody is linked", time.Hour, time.Hour, nil, waits},
		{"others are, not for long", time.Second, 0, []*Sender{link("d", 1)}, waits},
		{"others are", linkStabilityPeriod, 0, []*Sender{link("d", 1)}, condemned},
		{"one flaps", time.Second, maxStabilityWait - 1, []*Sender{link("d", 1)}, waits},
		{"one flaps for long", time.Second, maxStabilityWait, []*Sender{link("d", 1), {peer: "e", incarnation: 2, openedAt: now}}, condemned},
		{"all flap for long", time.Second, time.Hour,
			[]*Sender{{peer: "d", incarnation: 1, openedAt: now.Add(1 - maxStabilityWait)}, {peer: "e", incarnation: 2, openedAt: now}}, waits},
		{"one is back", 0, time.Hour, []*Sender{link("a", 7)}, goesOn},
		{"all are back", time.Hour, 0, []*Sender{link("c", 9), link("b", 8), link("a", 7)}, goesOn},
		{"one has begun anew", time.Second, 0, []*Sender{link("a", 71)}, waits},
		{"all have begun anew", 0, 0, []*Sender{link("a", 71), link("b", 81), link("c", 91)}, condemned},
		{"one drains, and its next incarnation is there", 0, 0,
			[]*Sender{link("a", 7), link("a", 71), link("b", 81), link("c", 91)}, goesOn},
	} {
		deaths := []nodeDeath{{"a", 7}, {"b", 8}, {"c", 9}}
		u := unassignedRecord{crashes: &crashHistory{state: stateIsolated, stabilityDeadline: now.Add(maxStabilityWait - c.waited), deaths: deaths}}
		u.rec.Attempt = 1
		q := &quarantine{maxAttempts: 3, linksChangedAt: now.Add(-c.steady), pendingSuspects: []unassignedRecord{u}}
		again := q.resolvePending(now, c.links)
		got := waits
		if len(q.readyToSend) == 1 {
			got = map[uint64]string{1: goesOn, 4: condemned}[q.readyToSend[0].rec.Attempt]
		}
		if got != c.want || again.IsZero() == (got == waits && len(c.links) > 0) {
			t.Errorf("%s: it %s and looks again at %v, want: it %s", c.name, got, again, c.want)
		}
	}
}

// A node that reconnects with the same incarnation did not die with the record. It may still leave gracefully later.
func TestNodeThatCameBackIsNotDead(t *testing.T) {
	e := &outboundEdge{quarantine: quarantine{maxAttempts: 3}}
	q := &e.quarantine
	q.pendingSuspects = []unassignedRecord{{crashes: &crashHistory{state: stateIsolated, deaths: []nodeDeath{{"a", 7}, {"b", 8}, {"c", 9}}}}}
	q.resolvePending(time.Now(), []*Sender{{peer: "c", incarnation: 9}})
	if len(q.readyToSend) != 1 {
		t.Fatal("the record does not go on")
	}
	next := &Sender{edge: e, link: sendStateWith(t, 1, 1), peer: "d", incarnation: 10, suspects: linkSuspects{count: 1, confirmedBelow: 1}}
	ended := q.newClassifier(next, false)
	q.admitIfSuspect(&unassignedRecord{crashes: ended.classify(&windowEntry{crashes: q.readyToSend[0].crashes}, link.Unhandled, 0)}, nil)
	if len(q.pendingSuspects) > 0 {
		t.Error("a node that came back, and left, counts as dead")
	}
}

var stageIfHandled = map[bool]link.Stage{false: link.Unhandled, true: link.Handled}

// sendStateWith returns the state of a link with the given numbers of sent and taken records.
func sendStateWith(t *testing.T, sent, taken uint64) (s link.SendState[windowEntry]) {
	for range sent {
		s.Add()
	}
	s.MarkSent()
	if _, err := s.ApplyAck(&wire.Ack{Taken: taken}); err != nil {
		t.Fatal(err)
	}
	return s
}

// A postponed suspect keeps returning to the quarantine. Once it has been tried, it must not keep a batch waiting.
func TestQuarantinedRecordCountsAsTried(t *testing.T) {
	for _, isTried := range []bool{false, true} {
		o := NewOutlet(OutletConfig{Pipeline: "p", Role: "a", Budget: datapath.NewBudget(0)})
		o.Revise([]topology.Edge{{From: "a", To: "b"}}, "")
		s := &Sender{outlet: o, edge: o.edges[0]}
		var suspect unassignedRecord
		suspect.failure = &deliveryFailure{isTried: isTried}
		s.edge.quarantine.readyToSend = []unassignedRecord{suspect}
		if got := s.hasUntriedRecord(); got == isTried {
			t.Errorf("isTried is %v: got hasUntriedRecord %v, want %v", isTried, got, !isTried)
		}
	}
}
