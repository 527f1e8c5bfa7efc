package sim

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"weir/internal/base/rto"
	"weir/sim/internal/check"
	"weir/sim/internal/load"
	"weir/sim/internal/timeline"
)

// maxJoinPause is how long a new node may hold up a record, beyond the record's service times.
const maxJoinPause = 10 * time.Second

// joinChecker checks that adding a node never stops a pipeline that was flowing.
//
// The checker watches the time from an "add" step until the next step that may stop the flow by itself. A partition has
// stopped if one record remains its oldest unacked record for longer than a timeout. That also detects a stall of only
// some keys, and tolerates an overloaded pipeline, whose records are late but keep moving.
type joinChecker struct {
	watched     []period      // disjoint, in time order
	disturbedTo time.Duration // when the steps that may stop the flow have all ended
	conditions  []timedCondition
}

type timedCondition struct {
	check.Conditions
	period
}

// conditionsOf returns the sum of the conditions that affect a period. A timeout may outlast its cause by rto.Max.
func (c *joinChecker) conditionsOf(p period) (sum check.Conditions) {
	for _, other := range c.conditions {
		if other.from < p.to && other.to > p.from-rto.Max {
			sum.RoundTrip += other.RoundTrip
			sum.Sync += other.Sync
		}
	}
	return sum
}

type period struct {
	from, to     time.Duration
	followsFault bool
}

// timeout returns how long a record may wait in the period. The cluster may still be recovering from an earlier fault, or
// from records that hang or crash their nodes, and then also gets settleTime, the usual limit for that.
func (p period) timeout(roles []load.Role, settleTime time.Duration) time.Duration {
	timeout, mayBeRecovering := maxJoinPause, p.followsFault
	for _, r := range roles {
		timeout += 2 * r.Takes * time.Duration(max(r.Varies, 1)) // Takes is only the average.
		mayBeRecovering = mayBeRecovering || r.Hangs > 0 || r.Kills > 0
	}
	if mayBeRecovering {
		return max(timeout, settleTime)
	}
	return timeout
}

// observeStep records a step that lasts from now to end.
func (c *joinChecker) observeStep(a stepAction, now, end time.Duration) {
	last := len(c.watched) - 1
	isWatching := last >= 0 && now < c.watched[last].to
	switch added, isCondition := conditionOf(a); {
	case a.verb == verbExpect:
	case isCondition:
		c.conditions = append(c.conditions, timedCondition{added, period{from: now, to: end}})
	case a.verb == verbAdd:
		if !isWatching && now >= c.disturbedTo {
			c.watched = append(c.watched, period{now, end, c.disturbedTo > 0})
		}
	default:
		if slices.Contains([]string{verbReplace, verbRotate, verbReplay}, a.verb) { // These have no duration.
			end = now
		}
		c.disturbedTo = max(c.disturbedTo, end)
		if isWatching {
			c.watched[last].to = now
		}
	}
}

// finish checks the watched periods that are longer than their timeout, and adds its findings to a result.
func (c *joinChecker) finish(res *Result, h *check.History, roles []load.Role, settleTime time.Duration) {
	property := check.Property{Rule: "I31", Unit: "join", Promise: "adding a node never stops a pipeline that was flowing"}
	for _, p := range c.watched {
		timeout := c.conditionsOf(p).Extend(p.timeout(roles, settleTime), check.ElectionExchanges)
		wasFlowing := slices.ContainsFunc(res.Timeline.Samples, func(s timeline.Sample) bool { return s.At <= p.from && s.Acked > 0 })
		if !wasFlowing || p.to-p.from <= timeout {
			continue
		}
		property.Checks++
		if read, since := findStalledRecord(h, p, timeout); read != nil {
			property.Violations++
			text := fmt.Sprintf("a node was added at %v, and %s has waited for one ack since %v", p.from, read.Text, since)
			v := check.Violation{Rule: property.Rule, At: since + timeout, Text: text}
			res.Violations = append(res.Violations, h.WithPath(v, read.Record))
		}
	}
	res.Properties = append(res.Properties, property)
}

// findStalledRecord returns the read of a record that was its partition's oldest unacked one for longer than timeout
// within p, and when that wait began. read is nil if there is no such record.
func findStalledRecord(h *check.History, p period, timeout time.Duration) (read *check.Event, since time.Duration) {
	reads := make(map[string][]*check.Event)  // by partition, in order
	ackedAt := make(map[uint64]time.Duration) // by record
	for _, e := range h.All {
		if e.At > p.to {
			break
		}
		switch e.Kind {
		case check.EventOpened: // The records of an earlier opening are read again, or never acked.
			delete(reads, e.Text)
		case check.EventRead:
			reads[e.Text] = append(reads[e.Text], e)
			ackedAt[e.Record] = p.to // unless an ack follows
		case check.EventAcked:
			ackedAt[e.Record] = e.At
		}
	}
	for _, partition := range slices.Sorted(maps.Keys(reads)) {
		since = p.from
		for _, read := range reads[partition] {
			since = max(since, read.At)
			if ackedAt[read.Record]-since > timeout {
				return read, since
			}
			since = max(since, ackedAt[read.Record])
		}
	}
	return nil, 0
}
