package endpoint_test

// The seeded test in this file replays the calls that a service has received through a model of the five rules in the
// manual's section "Outages".

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
)

var serviceSeeds = flag.Uint64("service-seeds", 2, "how many behaviors of a service each client is tested against")

const (
	modelAttempts   = 3
	modelAfter      = 8
	modelMinBackoff = 100 * time.Millisecond
	// modelDelay is how long rules 4 and 5 may take to apply: the time for one more probe, which may wait 5 s for the throttle.
	modelDelay = 10 * time.Second
	// deadStatus is listed under `dead`.
	deadStatus = 418
)

func isUnavailable(status int) bool { return slices.Contains([]int{429, 502, 503, 529}, status) }

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

// generateService returns a service with an outage, scattered bad lines, a stretch of them, and perhaps a rate limit.
func generateService(seed uint64, c client) (s *service, lines int, description string) {
	random := rand.New(rand.NewPCG(seed, uint64(len(c.name))))
	lines = pick(random, 5, 30, 150, 400) + random.IntN(20)
	s = &service{latency: pick(random, time.Millisecond, 30*time.Millisecond, 400*time.Millisecond), bad: make(map[int]int)}
	s.outage = outage{
		afterLines: pick(random, 0, random.IntN(lines), max(lines-random.IntN(12), 0)),
		lasts:      pick(random, 0, 3*time.Second, 20*time.Second, 100*time.Second, time.Hour),
		status:     pick(random, 400, 401, 404, 429, 500, 502, 503, 529),
	}
	badStatus := pick(random, 400, 404, 422, 500, deadStatus)
	for range pick(random, 0, 3, lines/20, lines/2) {
		s.bad[random.IntN(lines)] = badStatus
	}
	length := min(pick(random, 0, 0, 9, 20, 200), lines)
	first := pick(random, 0, (lines-length)/2, lines-length)
	for n := first; n < first+length; n++ {
		s.bad[n] = badStatus
	}
	s.perSecond = pick(random, 0, 0, 0, 50)
	s.badBlockDelay = pick(random, 0, time.Second)
	return s, lines, fmt.Sprintf("%d lines, %d bad with status %d, of them %d from %d, outage %+v, latency %v, %d a second",
		lines, len(s.bad), badStatus, length, first, s.outage, s.latency, s.perSecond)
}

// A model follows the rules through the calls of one run. It cannot see which records the breaker has skipped, so it keeps
// two streaks: one that counts every first failure, and one without the records that may have been skipped.
type model struct {
	t                     *testing.T
	lines, linesPerRecord int
	batchWait             time.Duration // how long an admitted line may wait for its call

	failedRecords   map[int]bool // alone or with others
	furthestSuccess int          // the last record of which any line has succeeded

	longStreak, shortStreak int
	mayBeSkipped            map[int]bool
	called, failed          map[int]bool
	finished                map[int]bool // by a success, or by a status under `dead`
	succeeded               map[int]bool
	// leastAttempts counts a line's failures while the breaker was certainly closed. mostAttempts counts a record's failed
	// deliveries while it may have been.
	leastAttempts, mostAttempts map[int]int
	lastCallAt, lastAttemptAt   map[int]time.Time // by record, the end of its latest call, and of the one in mostAttempts
	waitingRecords              map[int]bool      // their latest call may have failed without using an attempt
	unavailableRecords          map[int]bool      // in a call with several lines
	closedAt                    time.Time         // when the breaker was last closed
	lastStatus                  map[int]int
	allTriedAt, failingSince    time.Time
	overdueAt                   time.Time // when a record that waits first failed after the timeout
	probe                       *call     // the latest call that started while the breaker was open
}

func (m *model) mayBeOpen() bool { return m.longStreak > modelAfter }
func (m *model) isOpen() bool    { return m.shortStreak > modelAfter && m.allTriedAt.IsZero() }

func (m *model) timeout() time.Duration {
	if len(m.succeeded) == 0 {
		return 30 * time.Second
	}
	return 5 * time.Minute
}

// start checks that a call may be made.
func (m *model) start(c *call) {
	for _, n := range c.lines {
		switch {
		case m.succeeded[n]:
			m.t.Errorf("a success is repeated: line %d is called again", n)
		case m.finished[n]:
			m.t.Errorf("rule 1: line %d is called again after status %d", n, deadStatus)
		case m.leastAttempts[n] >= modelAttempts:
			m.t.Errorf("rule 1: line %d is called after its last attempt", n)
		}
	}
	// The breaker admits records, and not calls. The bisection of an admitted block is therefore no further probe.
	continuesBlock := m.linesPerRecord > 1 && c.startedAt.Equal(m.lastCallAt[c.lines[0]/m.linesPerRecord])
	wasAdmittedEarlier := m.batchWait > 0 && c.startedAt.Sub(m.closedAt) <= m.batchWait
	if !m.isOpen() || continuesBlock || wasAdmittedEarlier {
		return
	}
	if m.probe != nil && c.startedAt.Before(m.probe.endedAt.Add(modelMinBackoff)) && m.probe.status != deadStatus {
		m.t.Errorf("rule 3: line %v is called %v after the end of the previous probe", c.lines, c.startedAt.Sub(m.probe.endedAt))
	}
	m.probe = c
}

// end applies the result of a call.
func (m *model) end(c *call) {
	if !m.isOpen() {
		m.closedAt = c.endedAt
	}
	if c.status == 200 {
		for n := range m.lines {
			m.mayBeSkipped[n] = m.mayBeSkipped[n] || m.mayBeOpen() && !m.called[n]
		}
		m.longStreak, m.shortStreak, m.failingSince, m.overdueAt, m.probe = 0, 0, time.Time{}, time.Time{}, nil
	} else if m.failingSince.IsZero() && c.status != deadStatus {
		m.failingSince = c.endedAt
	}
	for _, n := range c.lines {
		m.lastStatus[n], m.succeeded[n] = c.status, c.status == 200
		if c.status != 200 {
			delete(m.succeeded, n)
			m.failedRecords[n/m.linesPerRecord] = true
		} else {
			m.furthestSuccess = max(m.furthestSuccess, n/m.linesPerRecord)
		}
		if c.status == 200 || len(c.lines) == 1 {
			m.called[n], m.finished[n] = true, c.status == 200 || c.status == deadStatus
		}
	}
	if n := c.lines[0]; len(c.lines) == 1 && !m.finished[n] {
		m.fail(n, c.status)
	}
	m.updateRecords(c)
	waits := isUnavailable(c.status) || m.isOpen() && c.status != deadStatus
	if waits && m.overdueAt.IsZero() && c.endedAt.Sub(m.failingSince) >= m.timeout() {
		m.overdueAt = c.endedAt
	}
	if m.allTriedAt.IsZero() && m.isAllTried() {
		m.allTriedAt = c.endedAt
	}
}

// updateRecords applies rules 1 to 3 to the records of a call. The lines of a block share its attempts.
func (m *model) updateRecords(c *call) {
	hasFailed := c.status != 200 && c.status != deadStatus
	mayUseAttempt := hasFailed && !isUnavailable(c.status) && (!m.isOpen() || len(c.lines) > 1)
	mayWait := hasFailed && (isUnavailable(c.status) || m.mayBeOpen())
	for _, n := range c.lines {
		record := n / m.linesPerRecord
		if len(c.lines) > 1 && isUnavailable(c.status) && !m.unavailableRecords[record] { // Rule 2 counts it without a split.
			m.unavailableRecords[record] = true
			m.longStreak++
		}
		m.lastCallAt[record], m.waitingRecords[record] = c.endedAt, mayWait
		isSameDelivery := m.linesPerRecord > 1 && c.endedAt.Sub(m.lastAttemptAt[record]) < modelMinBackoff
		if mayUseAttempt && !isSameDelivery {
			m.mostAttempts[record]++
			m.lastAttemptAt[record] = c.endedAt
		}
		for i := 0; mayWait && i < m.linesPerRecord; i++ { // A block that waits gets back the attempt in progress.
			line := record*m.linesPerRecord + i
			m.leastAttempts[line] = min(m.leastAttempts[line], modelAttempts-1)
		}
	}
}

// isAllTried reports whether each line has had its own call, or is in a failed record that precedes a successful one.
func (m *model) isAllTried() bool {
	for n := range m.lines {
		if record := n / m.linesPerRecord; !m.called[n] && !(m.failedRecords[record] && record < m.furthestSuccess) {
			return false
		}
	}
	return true
}

// fail applies rules 1 to 3 to the failure of a single line.
func (m *model) fail(n, status int) {
	if !m.failed[n] {
		m.failed[n] = true
		if m.longStreak++; !m.mayBeSkipped[n] {
			m.shortStreak++
		}
	}
	if !isUnavailable(status) && !m.mayBeOpen() {
		m.leastAttempts[n]++
	}
}

// checkOutcome checks how the run and each of its lines have ended.
func (m *model) checkOutcome(res runResult) {
	waiting, isServiceUnavailable := 0, false
	for n := range m.lines {
		record := n / m.linesPerRecord
		switch status := m.lastStatus[n]; {
		case m.succeeded[n] && res.dead[n]:
			m.t.Errorf("line %d is both a result and a dead letter", n)
		case m.succeeded[n], res.dead[n] && status == deadStatus:
		case res.dead[n] && (!m.failed[n] || isUnavailable(status)):
			m.t.Errorf("rule 1: line %d is a dead letter after status %d", n, status)
		case res.dead[n] && m.mostAttempts[record] < modelAttempts:
			m.t.Errorf("rule 3: line %d is a dead letter after %d attempts", n, m.mostAttempts[record])
		case !res.dead[n] && !m.waitingRecords[record] && (status == deadStatus || m.leastAttempts[n] >= modelAttempts):
			m.t.Errorf("rule 1: line %d is no dead letter", n)
		case !res.dead[n]:
			waiting++
			isServiceUnavailable = isServiceUnavailable || isUnavailable(status)
		}
	}
	if !m.overdueAt.IsZero() && res.endedAt.Sub(m.overdueAt) > modelDelay {
		m.t.Errorf("rule 5: the run continues for %v after its timeout", res.endedAt.Sub(m.overdueAt))
	}
	if res.stopped == "" {
		if waiting > 0 {
			m.t.Errorf("the run has finished without %d lines", waiting)
		}
		return
	}
	if failedFor := res.endedAt.Sub(m.failingSince); !strings.HasSuffix(res.stopped, "(exit 75)") || failedFor < m.timeout() {
		m.t.Errorf("rule 5: after failures for %v: %s", failedFor, res.stopped)
	}
	if !isServiceUnavailable && !m.allTriedAt.IsZero() && res.endedAt.Sub(m.allTriedAt) > modelDelay {
		m.t.Errorf("rule 4: the run stops %v after every line was tried", res.endedAt.Sub(m.allTriedAt))
	}
}

// checkRules replays the calls of a run in the order of their starts and ends.
func checkRules(t *testing.T, c client, calls []*call, lines int, res runResult) {
	m := &model{
		t: t, lines: lines, mayBeSkipped: map[int]bool{}, called: map[int]bool{}, failed: map[int]bool{}, finished: map[int]bool{},
		succeeded: map[int]bool{}, leastAttempts: map[int]int{}, mostAttempts: map[int]int{}, lastStatus: map[int]int{},
		linesPerRecord: c.linesPerRecord, failedRecords: map[int]bool{}, waitingRecords: map[int]bool{},
		lastCallAt: map[int]time.Time{}, lastAttemptAt: map[int]time.Time{}, unavailableRecords: map[int]bool{},
	}
	if c.batch != nil {
		m.batchWait = c.batch.Wait
	}
	ends := slices.SortedFunc(slices.Values(calls), func(a, b *call) int { return a.endedAt.Compare(b.endedAt) })
	for _, ended := range ends {
		// A call that starts at the instant when another ends is its consequence.
		for ; len(calls) > 0 && calls[0].startedAt.Before(ended.endedAt); calls = calls[1:] {
			m.start(calls[0])
		}
		if !ended.endedAt.After(res.endedAt) {
			m.end(ended)
		}
	}
	m.checkOutcome(res)
}

func TestFailuresFollowTheRules(t *testing.T) {
	tier.Slow(t)
	for _, c := range clients {
		c.deadStatuses = []int{deadStatus}
		for seed := range *serviceSeeds {
			t.Run(fmt.Sprint(c.name, ",", seed), func(t *testing.T) {
				s, lines, description := generateService(seed, c)
				res := c.runAlone(t, s, lines)
				if checkRules(t, c, s.calls, lines, res); t.Failed() {
					t.Logf("%s: %d calls, %d dead letters, and after %v: %s", description, len(s.calls), len(res.dead), res.took, cmp.Or(res.stopped, "finished"))
				}
			})
		}
	}
}

func TestStretchPassesHoweverSlowlyItFails(t *testing.T) {
	const lines, firstBad, badLines = 400, 80, 240
	c := client{linesPerRecord: rigBlockLines}
	for _, delay := range []time.Duration{0, time.Second} {
		s := &service{latency: 30 * time.Millisecond, badBlockDelay: delay, bad: make(map[int]int)}
		for n := range badLines {
			s.bad[firstBad+n] = 500
		}
		res := c.runAlone(t, s, lines)
		if checkRules(t, c, s.calls, lines, res); res.stopped != "" || len(res.dead) != badLines {
			t.Errorf("with a delay of %v: %d dead letters, want %d: %s", delay, len(res.dead), badLines, res.stopped)
		}
	}
}
