package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/node/api"
	"weir/node/report"
)

// aloneAfter is how long a node that starts waits for a leader before it is ready without one: several elections. If it were ready at
// once, a rolling update would stop the next node before this one is back in the cluster.
const aloneAfter = 3 * time.Second

// probe answers whether this node is ready.
type probe struct {
	monitor *monitor
	began   time.Time
	started atomic.Bool // The roles have followed a State that admits this start of the node.
}

type readiness struct {
	Verbose bool `query:"verbose" doc:"name each check"`
}

func (p *probe) ready(_ context.Context, in *readiness) (text []byte, err error) {
	cfg := p.monitor.cfg
	s := cfg.Consensus.State()
	own := p.monitor.report()
	logged, inRoster := s.Node(own.ID)
	admitted := inRoster && logged.Boot == own.Boot
	if admitted && own.Epoch >= s.Epoch {
		p.started.Store(true)
	}
	now := condition{
		inCluster: s.LogID != 0, expects: cfg.Expects, admitted: admitted, started: p.started.Load(), draining: own.Draining,
		alone: !own.Quorum && time.Since(p.began) >= aloneAfter, refusals: refusals(s, own),
	}
	var failures []string
	for _, c := range now.checks() {
		if !c.holds {
			failures = append(failures, c.failure)
		} else if in.Verbose {
			text = fmt.Appendf(text, "[+]%s ok\n", c.name)
		}
	}
	if len(failures) > 0 {
		return nil, api.Unavailable.Errorf("node %s is not ready: %s", own.ID, strings.Join(failures, ", "))
	}
	return append(text, "ok\n"...), nil
}

// condition is what decides whether a node is ready.
type condition struct {
	inCluster bool
	expects   bool // It forms a cluster when enough peers are there.
	admitted  bool // The roster has this start of the node.
	started   bool // Its roles have learned that.
	draining  bool
	alone     bool // It hears of no leader, and has waited for one.
	refusals  []string
}

// check is one thing that must hold for a node to be ready.
type check struct {
	name, failure string
	holds         bool
}

// checks is pure. Only a leader admits a node, and the nodes that would elect one may not start before this one is ready. So a node that
// waits for a leader is ready, whatever its saved State says: that may be old, and nobody could change it.
func (c condition) checks() []check {
	waits := c.alone && !c.admitted
	roles := check{"roles", "it has not started its roles yet", c.started || waits}
	if c.admitted && c.started && len(c.refusals) > 0 {
		roles = check{"roles", strings.Join(c.refusals, ", "), false}
	}
	return []check{
		{"cluster", "it belongs to no cluster yet", c.inCluster || c.expects && waits},
		{"admitted", "it is not in the roster", c.admitted || waits},
		roles,
		{"staying", "it drains", !c.draining},
	}
}

// refusals has a sentence for each role that a node was given and refuses, sorted.
func refusals(s *consensus.State, n report.Node) []string {
	var sentences []string
	refused := report.Refused(s, n)
	for _, name := range slices.Sorted(maps.Keys(refused)) {
		sentences = append(sentences, fmt.Sprintf("role %s does not run: %s", name, refused[name]))
	}
	return sentences
}
