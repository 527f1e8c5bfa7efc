package report

import (
	"cmp"
	"fmt"
	"slices"

	"weir/node/api"
)

// Measuring is not an error, but stands in the field api.Tap.LagError until the first measurement of a partition's lag
// has completed.
const Measuring = "no answer yet"

// Estimate returns l with CatchUpSeconds filled in. A lag is the amount of a tap's input that is not acked yet, and
// l.Behind is that amount. For bounded input, whose size is l.Total, the estimate is based on the ack rate. For unbounded
// input it is based on the rate at which the lag shrinks.
func Estimate(l api.Lag) api.Lag {
	l.CatchUpSeconds = 0
	switch {
	case l.Old: // the measurement is stale, so it gives no estimate
		l.AckedPerSecond, l.GrowthPerSecond = 0, 0
	case l.Partial: // some partitions are not measured, so the true lag is unknown
	case l.Total > 0 && l.AckedPerSecond > 0:
		l.CatchUpSeconds = float64(l.Behind) / l.AckedPerSecond
	case l.GrowthPerSecond < 0:
		l.CatchUpSeconds = float64(l.Behind) / -l.GrowthPerSecond
	}
	return l
}

// Lag returns the total lag of the partitions in r, which is one node's report on a tap. Each element of r.Taps describes
// one partition, and those that the node does not measure are left out. failed reports that the lag of one of the others
// is unknown, or that its measurement returned an error.
func (r Role) Lag() (sum api.Lag, failed bool) {
	measured := slices.DeleteFunc(slices.Clone(r.Taps), func(t api.Tap) bool { return !t.Lag.Known() && t.LagError == "" })
	if sums := sumLags(measured); len(sums) > 0 {
		sum = sums[0] // all partitions of a tap use the same unit
	}
	return sum, sum.Partial || slices.ContainsFunc(measured, func(t api.Tap) bool { return t.LagError != "" && t.LagError != Measuring })
}

// sumLags adds up the lags of partitions, and returns one sum per unit. If a partition is neither measured nor done,
// the sums are marked as partial.
func sumLags(taps []api.Tap) (sums []api.Lag) {
	partial, totalUnknown := false, false
	for _, t := range taps {
		l := t.Lag
		if !l.Known() {
			partial, totalUnknown = partial || !t.Done, true
			continue
		}
		i := slices.IndexFunc(sums, func(sum api.Lag) bool { return sum.Unit == l.Unit })
		if i < 0 {
			i, sums = len(sums), append(sums, api.Lag{Unit: l.Unit})
		}
		sum := &sums[i]
		if sum.Total += l.Total; l.Total == 0 && l.Behind > 0 {
			totalUnknown = true // the input is unbounded
		}
		sum.Behind += l.Behind
		sum.Files += l.Files
		sum.AckedPerSecond += l.AckedPerSecond
		sum.GrowthPerSecond += l.GrowthPerSecond
		// Far is set if a lag is more than the tap gets acked in 10 seconds. The sum is Far, or stale, if any partition is.
		sum.Far, sum.Old, sum.AgeSeconds = sum.Far || l.Far, sum.Old || l.Old, max(sum.AgeSeconds, l.AgeSeconds)
	}
	for i, sum := range sums {
		if sum.Partial = partial; totalUnknown {
			sum.Total = 0
		}
		sums[i] = Estimate(sum)
	}
	return sums
}

// mergeLag helps to combine the reports of several nodes on the same partition. It copies the lag that node has reported
// into merged, unless merged already has a better one. A current lag is better than a stale one. Among equals, the lag
// from merged.Node wins, which is the node that now reads the partition.
//
// responded says whether node has responded to the latest poll. If not, its report is an earlier one, and counts as stale.
func mergeLag(merged *api.Tap, reported api.Tap, node string, responded bool) {
	if !responded && reported.Lag.Known() {
		reported.Lag.Old, reported.LagError = true, fmt.Sprintf("node %s does not respond", node)
		reported.Lag = Estimate(reported.Lag)
	}
	switch prev := merged.Lag; {
	case !reported.Lag.Known():
		if !prev.Known() && responded {
			merged.LagError = max(merged.LagError, reported.LagError) // max picks the same error in any order of nodes
		}
	case !prev.Known(), prev.Old && !reported.Lag.Old, prev.Old == reported.Lag.Old && node == merged.Node:
		merged.Lag, merged.LagError = reported.Lag, reported.LagError
	}
}

// addLags sums the lags of p's partitions for each tap and for the entire pipeline. p.State must already be set.
func addLags(p *api.Pipeline) {
	byRole := make(map[string][]api.Tap)
	for i := range p.Taps {
		t := &p.Taps[i]
		switch {
		case t.Done:
			t.Lag, t.LagError = api.Lag{Unit: t.Lag.Unit, Total: t.Lag.Total}, ""
		case p.State != "running": // past acks do not predict when the pipeline will continue
			t.Lag.AckedPerSecond, t.Lag.GrowthPerSecond, t.Lag.CatchUpSeconds = 0, max(t.Lag.GrowthPerSecond, 0), 0
		}
		byRole[t.Role] = append(byRole[t.Role], *t)
	}
	var measured []api.Tap
	for _, role := range p.Roles {
		r := api.RoleLag{Role: role}
		if sums := sumLags(byRole[role]); len(sums) > 0 {
			r.Lag = sums[0]
		}
		for _, t := range byRole[role] {
			r.Error = cmp.Or(r.Error, t.LagError)
		}
		if !r.Lag.Known() && r.Error == "" {
			continue
		}
		r.Text = describeLag(r)
		p.RoleLags, p.Behind, measured = append(p.RoleLags, r), p.Behind || r.Lag.Far, append(measured, byRole[role]...)
	}
	p.Lag = sumLags(measured)
}

// describeLag formats a tap's lag, and any error in measuring it, as a sentence.
func describeLag(r api.RoleLag) string {
	text := "the lag of the tap " + r.Role + " is not known"
	if r.Lag.Known() {
		text = "the tap " + r.Role + " is " + r.Lag.Text()
	}
	if r.Error != "" {
		text += ": " + r.Error
	}
	return text
}
