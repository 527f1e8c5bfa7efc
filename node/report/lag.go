package report

import (
	"cmp"
	"fmt"
	"slices"

	"weir/node/api"
)

// Measuring is the text in api.Tap.LagError while the first measurement of a partition's lag is in progress.
const Measuring = "no answer yet"

// Estimate returns l with CatchUpSeconds filled in. A lag is the amount of a tap's input that is not acked yet, and
// l.Behind is that amount. For bounded input, whose size is l.Total, the estimate is based on the ack rate. For unbounded
// input it is based on the rate at which the lag shrinks. l.Old marks a stale measurement, which gives no estimate.
func Estimate(l api.Lag) api.Lag {
	l.CatchUpSeconds = 0
	switch {
	case l.Old:
		l.AckedPerSecond, l.GrowthPerSecond = 0, 0
	case l.Partial: // some partitions are not measured, so the true lag is unknown
	case l.Total > 0 && l.AckedPerSecond > 0:
		l.CatchUpSeconds = float64(l.Behind) / l.AckedPerSecond
	case l.GrowthPerSecond < 0:
		l.CatchUpSeconds = float64(l.Behind) / -l.GrowthPerSecond
	}
	return l
}

// Lag returns the total lag of the partitions that the role's node measures. Each api.Tap describes one partition.
// failed reports that the lag of one of them is unknown, or that its measurement returned an error.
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
		// Far marks a lag that is large enough to report as far behind. The sum is Far, or stale, if any partition is.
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

// mergeLag copies the lag that a node reported for a partition into sum, unless sum already has a better one. A fresh
// lag is better than a stale one, and among equals the partition's current reader wins. fresh reports whether the node
// has just responded.
func mergeLag(sum *api.Tap, t api.Tap, node string, fresh bool) {
	if !fresh && t.Lag.Known() {
		t.Lag.Old, t.LagError = true, fmt.Sprintf("node %s does not answer", node)
		t.Lag = Estimate(t.Lag)
	}
	switch prev := sum.Lag; {
	case !t.Lag.Known():
		if !prev.Known() && fresh {
			sum.LagError = max(sum.LagError, t.LagError) // max picks the same error in any order of nodes
		}
	case !prev.Known(), prev.Old && !t.Lag.Old, prev.Old == t.Lag.Old && node == sum.Node:
		sum.Lag, sum.LagError = t.Lag, t.LagError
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
