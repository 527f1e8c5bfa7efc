package sim

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"weir/sim/check"
	"weir/sim/draw"
)

// This file has the steps about machines that work badly or are lost, and about the throughput that is expected meanwhile.

// lag reads "NODES TIME".
func (p *parser) lag(a *action, words []string) (err error) {
	if len(words) < 2 {
		return errors.New("want: lag NODES 700ms")
	}
	last := len(words) - 1
	a.delay, err = duration(words[last])
	if err != nil || a.delay == 0 || a.delay > lengthMax {
		return fmt.Errorf("lag %s: want a time above 0s and up to %s", words[last], shortTime(lengthMax))
	}
	a.groups, err = p.groups(words[:last], "|", 1)
	return err
}

// expectation reads "SHARE within TIME".
func (p *parser) expectation(a *action, words []string) error {
	if len(words) != 3 || words[1] != "within" {
		return errors.New("want: expect 95% within 2s")
	}
	var shareErr, timeErr error
	a.share, shareErr = share(words[0])
	a.delay, timeErr = duration(words[2])
	return cmp.Or(shareErr, timeErr)
}

// flows returns what the expect steps demand.
func (s *Scenario) flows() (flows []check.Flow) {
	for _, st := range s.steps {
		if st.act.verb == verbExpect {
			lasts := min(cmp.Or(st.lasts, s.Length), s.Length-st.at)
			records := int(st.act.share * float64(s.Rate) * lasts.Seconds())
			flows = append(flows, check.Flow{From: st.at, To: st.at + lasts, Within: st.act.delay, Records: records})
		}
	}
	return flows
}

// onMachinesOf returns all living members on the machines of some.
func (c *cluster) onMachinesOf(some []*member) []*member {
	return slices.DeleteFunc(c.up(), func(m *member) bool {
		return !slices.ContainsFunc(some, func(other *member) bool { return other.machine == m.machine })
	})
}

// hasSoundPeer reports whether each of these roles of m has another node that lives, and is not broken.
func (c *cluster) hasSoundPeer(m *member, roles []string) bool {
	for _, role := range roles {
		sound := func(other *member) bool {
			pace := other.life.paces[role]
			return other != m && pace != nil && !pace.Broken()
		}
		if !slices.ContainsFunc(c.up(), sound) {
			return false
		}
	}
	return true
}

const (
	// chaosSick: each sickness is in one of so many seeds that can have it.
	chaosSick = 3
	// chaosSickMax is the longest sickness. It is twice the time after which a write counts as hung.
	chaosSickMax = 20 * time.Second
)

// drawSickness returns the steps of a seed that make machines sick or lose them. They have random numbers of their own, so the other
// steps of a seed do not depend on them.
func drawSickness(seed uint64, c clusterDraw) string {
	r := rand.New(rand.NewPCG(seed, draw.Hash("sickness")))
	faults := []string{"slow random worker 300x", "lag random sink 15s"}
	if c.disks { // Only then are dead letters kept, is the log synced, and do votes survive.
		faults = append(faults, "break random worker", "lag leader 700ms", "lose random voter")
	}
	var b strings.Builder
	for _, fault := range faults {
		if r.IntN(chaosSick) > 0 {
			continue
		}
		if strings.HasPrefix(fault, verbLose) {
			b.WriteString("machines 3\n")
		}
		lasts := millis(r, 2000, int(chaosSickMax.Milliseconds()))
		at := millis(r, int(chaosStart.Milliseconds()), int((chaosLength - lasts).Milliseconds()))
		fmt.Fprintf(&b, "at %v %s for %v\n", at, fault, lasts)
	}
	return b.String()
}
