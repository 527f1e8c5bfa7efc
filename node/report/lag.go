package report

import (
	"cmp"
	"fmt"
	"slices"

	"weir/node/api"
)

// Measuring is the error of a lag whose tap has been asked, and has not answered yet.
const Measuring = "no answer yet"

// Estimate returns a lag with the time to catch up. Input with an end is caught up with at the pace of the acks, and other input at the
// pace at which the lag shrinks. An old lag has no trend.
func Estimate(l api.Lag) api.Lag {
	l.CatchUpSeconds = 0
	switch {
	case l.Old:
		l.AckedPerSecond, l.GrowthPerSecond = 0, 0
	case l.Partial:
	case l.Total > 0 && l.AckedPerSecond > 0:
		l.CatchUpSeconds = float64(l.Behind) / l.AckedPerSecond
	case l.GrowthPerSecond < 0:
		l.CatchUpSeconds = float64(l.Behind) / -l.GrowthPerSecond
	}
	return l
}

// Lag sums up the partitions that the role's node measures. failed says that one has no lag, or that its tap has answered with an error.
func (r Role) Lag() (sum api.Lag, failed bool) {
	own := slices.DeleteFunc(slices.Clone(r.Taps), func(t api.Tap) bool { return !t.Lag.Known() && t.LagError == "" })
	if sums := sumLags(own); len(sums) > 0 {
		sum = sums[0] // a tap has one unit
	}
	return sum, sum.Partial || slices.ContainsFunc(own, func(t api.Tap) bool { return t.LagError != "" && t.LagError != Measuring })
}

// sumLags adds up the lags of partitions, for each unit. A partition that is neither measured nor done makes the sums partial.
func sumLags(taps []api.Tap) (sums []api.Lag) {
	partial, uncounted := false, false
	for _, t := range taps {
		l := t.Lag
		if !l.Known() {
			partial, uncounted = partial || !t.Done, true
			continue
		}
		i := slices.IndexFunc(sums, func(sum api.Lag) bool { return sum.Unit == l.Unit })
		if i < 0 {
			i, sums = len(sums), append(sums, api.Lag{Unit: l.Unit})
		}
		sum := &sums[i]
		if sum.Total += l.Total; l.Total == 0 && l.Behind > 0 {
			uncounted = true // it has no end
		}
		sum.Behind += l.Behind
		sum.Files += l.Files
		sum.AckedPerSecond += l.AckedPerSecond
		sum.GrowthPerSecond += l.GrowthPerSecond
		sum.Far, sum.Old, sum.AgeSeconds = sum.Far || l.Far, sum.Old || l.Old, max(sum.AgeSeconds, l.AgeSeconds)
	}
	for i, sum := range sums {
		if sum.Partial = partial; uncounted {
			sum.Total = 0
		}
		sums[i] = Estimate(sum)
	}
	return sums
}

// takeLag gives a partition the lag that a node has reported, unless it has a better one. answered says that the report is new.
func takeLag(sum *api.Tap, t api.Tap, node string, answered bool) {
	if !answered && t.Lag.Known() {
		t.Lag.Old, t.LagError = true, fmt.Sprintf("node %s does not answer", node)
		t.Lag = Estimate(t.Lag)
	}
	switch had := sum.Lag; {
	case !t.Lag.Known():
		if !had.Known() && answered {
			sum.LagError = max(sum.LagError, t.LagError)
		}
	case !had.Known(), had.Old && !t.Lag.Old, had.Old == t.Lag.Old && node == sum.Node:
		sum.Lag, sum.LagError = t.Lag, t.LagError
	}
}

// addLags sums up the lags of a pipeline whose state is known.
func addLags(p *api.Pipeline) {
	byRole := make(map[string][]api.Tap)
	for i := range p.Taps {
		t := &p.Taps[i]
		switch {
		case t.Done:
			t.Lag, t.LagError = api.Lag{Unit: t.Lag.Unit, Total: t.Lag.Total}, ""
		case p.State != "running": // The last acks do not tell when it goes on.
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
		r.Text = lagSentence(r)
		p.RoleLags, p.Behind, measured = append(p.RoleLags, r), p.Behind || r.Lag.Far, append(measured, byRole[role]...)
	}
	p.Lag = sumLags(measured)
}

func lagSentence(r api.RoleLag) string {
	text := "the lag of the tap " + r.Role + " is not known"
	if r.Lag.Known() {
		text = "the tap " + r.Role + " is " + r.Lag.Text()
	}
	if r.Error != "" {
		text += ": " + r.Error
	}
	return text
}
