package why

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/consensus"
	"weir/node/api"
	"weir/node/report"
	"weir/stream"
	"weir/topology"
)

// Thresholds. They are chosen, not derived: the tests make each cause on purpose, and find its figures far from these.
const (
	// saturated is the share of its time from which a role counts as always busy. Handlers rest a little between batches.
	saturated = 0.75
	// atRate is the share of its time from which a role counts as held by its rate. Late timers cost it some.
	atRate = 0.65
	// heldUp is the share of its time from which a role counts as blocked.
	heldUp = 0.3
	// uneven is how many times the work, or the time for a record, of the other nodes makes one node stand out.
	uneven = 3
	// few is the least number of records, or of lost packets, that says something.
	few = 5
	// resting is how many CPUs a node uses while it is asked why, and its role only waits (measured: 1.2 for 28 nodes). One whose role
	// computes uses at least computing more, unless many such nodes share the machine.
	resting, computing = 0.04, 0.1
	// quickProgram is the time for a record below which the start of a process is much of the work, on a busy machine.
	quickProgram = 50 * time.Millisecond
	// hotKeys is how many handlers work at most, in the mean, where most records have one key.
	hotKeys = 2
	// lossy is the share of lost packets that slows a link. A link that only probes for more bandwidth loses fewer.
	lossy = 0.02
)

// rule returns the limit that a role has for one reason, or nil.
type rule func(*role) *api.Limit

// limit applies the rules, from the surest to the vaguest. status is that of the pipeline at the end of the window.
func (p *pipeline) limit(status api.Pipeline) api.Limit {
	switch status.State {
	case "failed":
		return api.Limit{Cause: api.CauseFailed, Text: "it has failed: " + status.Reason, Advice: "Mend that, and weir apply its file again."}
	case "scheduled":
		if status.Reason == "" {
			return api.Limit{Cause: api.CauseNone, Text: "nothing limits it: it waits for its next run.", Advice: "weir trigger starts one now."}
		}
	case "finished":
		return api.Limit{Cause: api.CauseNone, Text: "nothing limits it: it has finished."}
	}
	pressed := p.where(func(r *role) bool { return r.pressed() && !r.onlySeemsBusy() })
	for _, step := range []struct {
		roles []*role
		rules []rule
	}{
		{p.roles, []rule{p.paused, p.holderGone, p.noNode, sickDisk, sickOwner, hungWrite}},
		{pressed, []rule{crampedLink, p.overloaded, p.tightestRate}},
		{p.where(func(r *role) bool { return r.pressed() || r.keeps() || r.Kind.Reads() }), []rule{hindered, losesPackets}},
		{pressed, []rule{hotKey, waitsForBranch, lacksMemory, fullOfJobs, slowRecords, slowLink}},
		{p.where(func(r *role) bool { return r.Kind.Reads() }), []rule{slowTap}},
	} {
		for _, applies := range step.rules {
			for _, r := range step.roles {
				if limit := applies(r); limit != nil {
					return *limit
				}
			}
		}
	}
	return *cmp.Or(p.stands(status), p.idle(), p.lags(status), p.jobsWait(), &api.Limit{Cause: api.CauseNone, Text: p.keepsUp()})
}

// stands finds a pipeline that does not keep up, though no rule knows the cause: its status says that it waits, or records lie on an
// edge that has not moved in the window.
func (p *pipeline) stands(status api.Pipeline) *api.Limit {
	const advice = "weir status and weir logs may say more."
	if status.State == "waiting" {
		return &api.Limit{Cause: api.CauseUnknown, Text: "it waits: " + status.Reason + ".", Advice: advice}
	}
	for _, r := range p.roles {
		if e, ok := find(r.out, func(e *edge) bool { return e.waitingSlots > 0 }); ok {
			return e.limits(api.CauseUnknown, advice, "The records of some keys wait for their node.")
		}
		still := func(e *edge) bool {
			return e.acked == 0 && (e.stayed > 0 && !p.buffersFor(e.to) || r.records == 0 && r.blocked() >= heldUp)
		}
		if e, ok := find(r.out, still); ok {
			return e.limits(api.CauseUnknown, advice, "It stands: records wait, and none was acked in %s.", short(Window))
		}
	}
	return nil
}

// idle finds a tap that reads nothing, and knows why.
func (p *pipeline) idle() *api.Limit {
	for _, r := range p.roles {
		if at, ok := find(r.parts, func(at part) bool { return at.after.Idle != "" }); ok && r.records == 0 {
			text := fmt.Sprintf("%s waits for input on %s: %s.", r.Name, at.id(), at.after.Idle)
			return &api.Limit{Cause: api.CauseUnknown, Role: r.Name, Text: text}
		}
	}
	return nil
}

// buffersFor reports whether the acks of a role wait for an open object, its own or that of a sink downstream, or for a batch
// that is being written in good time.
func (p *pipeline) buffersFor(r *role) bool {
	return slices.ContainsFunc(p.roles, func(sink *role) bool {
		writes := sink.busy() >= saturated && sink.onlySeemsBusy()
		return (sink.buffered() > 0 || writes) && (sink == r || slices.Contains(sink.upstream(), r))
	})
}

// holderGone finds a whole role that waits for one of its nodes, which no other can replace.
func (p *pipeline) holderGone(r *role) *api.Limit {
	if len(p.ShardsOf(r.Name)) > 0 {
		return p.ownerGone(r)
	}
	c, gone := find(p.Claims, func(c consensus.Claim) bool {
		return c.Role == r.Name && !c.Done && !slices.ContainsFunc(p.roster, func(n topology.Node) bool { return n.ID == c.Holder })
	})
	if !gone || r.Kind != topology.KindWhole {
		return nil
	}
	return &api.Limit{
		Cause: api.CauseNoNode, Role: r.Name, Text: fmt.Sprintf("%s waits for node %s, which has a part of its input.", r.Name, c.Holder),
		Advice: fmt.Sprintf("Start that node again, with its data directory. If it is gone for good, weir cluster evict %s ends the run.", c.Holder),
	}
}

// ownerGone finds a shard whose owner has gone, and whose backup has not taken over.
func (p *pipeline) ownerGone(r *role) *api.Limit {
	for _, sh := range p.ShardsOf(r.Name) {
		if nodes := report.AwaitedFor(p.Pipeline, sh, p.roster); nodes != "" {
			return &api.Limit{
				Cause: api.CauseNoNode, Role: r.Name, Text: fmt.Sprintf("%s waits for node %s, which has a part of its state.", r.Name, nodes),
				Advice: "Start that node again, with its data directory. If it is gone for good, weir cluster evict NODE ends the run.",
			}
		}
	}
	return nil
}

func (p *pipeline) paused(r *role) *api.Limit {
	switch {
	case p.Paused:
		return &api.Limit{Cause: api.CausePaused, Text: "it is paused.", Advice: "weir resume " + p.Name + " lets it go on."}
	case slices.Contains(p.PausedRoles, r.Name):
		return &api.Limit{
			Cause: api.CausePaused, Role: r.Name, Text: r.Name + " is paused.", Advice: "weir resume " + p.Name + "/" + r.Name + " lets it go on.",
		}
	}
	return nil
}

func (p *pipeline) noNode(r *role) *api.Limit {
	answers := func(other consensus.Processor) bool { return other.Name == r.Processor && other.AwayMS == 0 }
	if r.Processor != "" && !slices.ContainsFunc(p.processors, answers) {
		return &api.Limit{Cause: api.CauseNoNode, Role: r.Name, Text: "no processor " + r.Processor + " answers.", Advice: "Start one."}
	}
	n, silent := find(p.silent, func(n topology.Node) bool { return p.ServedBy(n, r.Name) })
	if silent && len(r.parts) > 0 && r.records == 0 && slices.ContainsFunc(r.in, func(e *edge) bool { return e.waitingSlots > 0 }) {
		return r.limits(api.CauseNoNode, "Start that node again: without a leader no other node takes its part.",
			"Records wait for node %s, which does not answer.", n.ID)
	}
	if len(r.parts) > 0 || r.Put {
		return nil
	}
	if silent {
		return &api.Limit{
			Cause: api.CauseUnknown, Role: r.Name, Text: fmt.Sprintf("nothing is known of %s: its node %s did not answer in time.", r.Name, n.ID),
			Advice: "That node is dead, or its machine is overloaded: ask again.",
		}
	}
	flags := strings.Join(append([]string{"--role " + r.Name}, r.Needs...), " --tag ")
	return &api.Limit{
		Cause: api.CauseNoNode, Role: r.Name, Text: r.Name + " runs on no node.",
		Advice: "Start a node with " + flags + "; if there is one, weir status says what it lacks.",
	}
}

// overloaded finds a role whose handlers never rest, at least on one node, and says what they spend their time on.
func (p *pipeline) overloaded(r *role) *api.Limit {
	if r.busiest().busy() < saturated {
		return nil
	}
	limit := cmp.Or(hindered(r), slowNode(r), hotNode(r), sparedNode(r), noCPU(r), slowSink(r), fewHandlers(r), slowProgram(r))
	if tap, ok := p.feedsLines(r); ok && slices.Contains([]api.Cause{api.CauseCPU, api.CauseFewHandlers, api.CauseSlowProgram}, limit.Cause) {
		limit.Advice += fmt.Sprintf(" Its program starts for each line: if %s follows a file or reads other text, records: block there "+
			"gives it many lines a run.", tap.Name)
	}
	if m, waits := find(p.roles, func(m *role) bool { return m.Gather == topology.GatherParts && m.awaits(r) }); waits {
		limit.Text += fmt.Sprintf(" The merge at %s waits for this branch.", m.Name)
	}
	return limit
}

// feedsLines finds a tap that makes a program start for each line, and might cut blocks instead. The log does not say what a tap reads.
func (p *pipeline) feedsLines(r *role) (tap *role, ok bool) {
	if r.Kind != topology.KindEach {
		return nil, false
	}
	return find(r.upstream(), func(tap *role) bool {
		merges := func(m *role) bool { return m.Gather == topology.GatherParts && slices.Contains(m.upstream(), tap) }
		return tap.Kind == topology.KindTap && tap.Records == "line" && tap.Jobs == nil && !slices.ContainsFunc(p.all, merges)
	})
}

// awaits reports whether another role is on some of the branches that lead to this one, and not on all.
func (r *role) awaits(other *role) bool {
	passes := func(e *edge) bool { return e.from == other || slices.Contains(e.from.upstream(), other) }
	return slices.ContainsFunc(r.in, passes) && slices.ContainsFunc(r.in, func(e *edge) bool { return !passes(e) })
}

// hindered finds a role that says itself what it waits for.
func hindered(r *role) *api.Limit {
	logs := "weir logs " + r.Name + " says more."
	if e, ok := find(r.in, func(e *edge) bool { return e.suspects > 0 }); ok {
		return r.limits(api.CauseQuarantine, "Wait: this finds a record that kills nodes, and ends by itself.",
			"A node died with %s in hand, which now go on one at a time.", api.Plural(e.suspects, "record"))
	}
	for _, p := range r.parts {
		switch waits := cmp.Or(p.after.Waits, p.before.Waits); {
		case p.after.DeadWaits != "":
			return r.limits(api.CauseStoreAway, "", "On %s, %s.", p.id(), p.after.DeadWaits)
		case waits != "" && r.Kind == topology.KindSink:
			return r.limits(api.CauseStoreAway, "Bring the store back: nothing is lost meanwhile.", "On %s it cannot write: %s.", p.id(), waits)
		case waits != "":
			return r.limits(api.CauseRetry, logs, "On %s it pauses and tries again: %s.", p.id(), waits)
		case p.after.Stuck > 0:
			return r.limits(api.CauseSlowProgram, logs, "On %s its handlers hang, past their deadline.", p.id())
		case p.paced() >= atRate, p.total().Paced == 0 && p.after.RateLimited: // Nodes before 0.5.0 report only the second.
			return r.limitsByRate()
		}
	}
	if e, ok := find(r.in, func(e *edge) bool { return e.retries > 0 }); ok {
		return r.limits(api.CauseRetry, logs, "It has asked to get %s again later.", api.Plural(e.retries, "record"))
	}
	return nil
}

func slowNode(r *role) *api.Limit {
	p := slices.MaxFunc(r.parts, func(a, b part) int { return cmp.Compare(a.each(), b.each()) })
	others := r.others(p)
	if p.busy() < saturated || others.records < few*uint64(len(r.parts)) || p.each() < uneven*others.each() {
		return nil
	}
	return r.limits(api.CauseSlowNode, fmt.Sprintf("Look at that machine, or weir drain %s.", p.id()),
		"Node %s takes %s a record, the others take %s.", p.id(), short(p.each()), short(others.each()))
}

const otherKey = "Choose a key with more values: more nodes do not help."

// hotNode finds a node that gets most records of a keyed edge.
func hotNode(r *role) *api.Limit {
	e, keyed := find(r.in, func(e *edge) bool { return e.key != "" })
	p := r.busiest()
	if !keyed || len(r.parts) < 2 || p.busy() < uneven*r.others(p).busy() {
		return nil
	}
	return r.limits(api.CauseSkewedKey, otherKey, "The key %s is skewed: node %s is busy %s, the others %s.",
		e.key, p.id(), api.Percent(p.busy()), api.Percent(r.others(p).busy()))
}

// hotKey finds a role whose handlers rest while records wait there for the earlier ones of their key.
func hotKey(r *role) *api.Limit {
	e, keyed := find(r.in, func(e *edge) bool { return e.key != "" })
	p := r.busiest()
	working := r.busy() * float64(r.Handlers) // handlers, in the mean
	if !keyed || working > hotKeys || r.holds() < few*hotKeys || working < saturated && !(r.keeps() && p.Busy > p.Blocked) {
		return nil
	}
	return r.limits(api.CauseSkewedKey, otherKey, "The key %s is skewed: most records have the same, and node %s takes those one at a time.",
		e.key, p.id())
}

func noCPU(r *role) *api.Limit {
	var used float64
	for _, p := range r.parts {
		if p.node.CPUSpent {
			used += p.node.CPU
		}
	}
	if nodes := float64(len(r.parts)); used < resting*nodes+min(computing*nodes, float64(r.busiest().node.CPUs)/4) {
		return nil
	}
	advice := "Start nodes on another machine."
	if r.Kind == topology.KindEach && r.total().each() < quickProgram {
		advice = "Try mode: line, which starts no process for each record, or start nodes on another machine."
	}
	return r.limits(api.CauseCPU, advice, "Its machine has no CPU left: its nodes and their programs get %.1f cores.", used)
}

func slowSink(r *role) *api.Limit {
	if !r.Kind.Ends() {
		return nil
	}
	return r.limits(api.CauseSlowSink, "Give it a faster disk, server or program, or more nodes.", "It waits until its writes are durable.")
}

// fewHandlers finds a role that was told to do less at once than it does by default.
func fewHandlers(r *role) *api.Limit {
	p := r.busiest()
	usual := stream.CapacityDefault
	if r.isProgram() {
		usual = p.node.CPUs
	}
	if p.Handlers >= usual {
		return nil
	}
	return r.limits(api.CauseFewHandlers, fmt.Sprintf("Raise %s: the default is %d.", r.knob(), usual),
		"It has only %s on %s: %s.", api.Plural(p.Handlers, "handler"), p.id(), r.pace())
}

func slowProgram(r *role) *api.Limit {
	return r.limits(api.CauseSlowProgram, fmt.Sprintf("Start more nodes, or raise %s.", r.knob()),
		"It waits for its %s: %s.", r.worker(), r.pace())
}

// losesPackets finds an edge to the role whose network is bad.
func losesPackets(r *role) *api.Limit {
	const advice = "Check the network between these machines, and its MTU."
	for _, e := range r.in {
		for _, p := range e.from.parts {
			if trouble, ok := find(p.after.Links, func(text string) bool { return strings.Contains(text, e.From+" -> "+e.To+" ") }); ok {
				return e.limits(api.CauseNetworkLoss, advice, "On %s, %s.", p.id(), trouble)
			}
			if path := p.paths(r); path.Lost >= few && float64(path.Lost) >= lossy*float64(path.Sent) {
				return e.limits(api.CauseNetworkLoss, advice, "The network loses %s of the packets of %s.",
					api.Percent(float64(path.Lost)/float64(max(path.Sent, path.Lost))), p.id())
			}
		}
	}
	return nil
}

// waitsForBranch finds a merge or an order whose records wait for a few others, on which a role before it still works.
func waitsForBranch(r *role) *api.Limit {
	if r.Gather == "" || !r.keeps() {
		return nil
	}
	late, ok := find(r.upstream(), func(before *role) bool { return before.keeps() && before.Busy > before.Blocked })
	if !ok {
		return nil
	}
	return late.limits(api.CauseBranch, "Give it a deadline, so that one slow record cannot hold up the others.",
		"It still works on a few records, and the others wait for those at %s.", r.Name)
}

// crampedLink finds a far link to the role that a node's memory keeps from being full. Its ends have measured that, so it is surer than
// what times and lost packets suggest.
func crampedLink(r *role) *api.Limit {
	for _, e := range r.in {
		if link := e.cramped; link.Peer != "" {
			lacks := e.crampedFrom
			if link.AtPeer {
				lacks = link.Peer
			}
			return e.limits(api.CauseMemory, fmt.Sprintf("Raise --memory of node %s.", lacks),
				"On the link from %s to %s, a round trip to the sinks takes %s, and %s has too little memory to keep so long a path full.",
				e.crampedFrom, link.Peer, short(link.RoundTrip), lacks)
		}
	}
	return nil
}

// lacksMemory finds a node that would send more to the role, and may hold no more.
func lacksMemory(r *role) *api.Limit {
	for _, e := range r.in {
		if p, ok := find(e.from.parts, func(p part) bool { return p.blocked() >= heldUp && p.after.LacksMemory }); ok {
			return e.from.limits(api.CauseMemory, "Raise --memory of that node.",
				"Node %s has no memory for more records in flight: it holds %s of %s.",
				p.id(), api.Size(p.node.After.Held), api.Size(p.node.After.Memory))
		}
	}
	return nil
}

// slowRecords finds a role that has handlers to spare, since all waits for the few records that it works on.
func slowRecords(r *role) *api.Limit {
	if !r.keeps() || r.Busy <= r.Blocked || slices.ContainsFunc(r.in, func(e *edge) bool { return e.CreditUsed > 0 }) {
		return nil
	}
	return r.limits(api.CauseSlowProgram, "It has handlers to spare: if its records are blocks, records: line at the tap gives work to all.",
		"It waits for its %s: %s.", r.worker(), r.pace())
}

// slowLink finds an edge whose sender is blocked though the role would take more.
func slowLink(r *role) *api.Limit {
	e, ok := find(r.in, func(e *edge) bool { return e.from.blocked() >= heldUp })
	if !ok || r.blocked() >= heldUp {
		return nil
	}
	return cmp.Or(noCPU(r), noCPU(e.from), e.limits(api.CauseLink, "Send blocks of lines, or start more nodes: each link has its own window.",
		"Its records are on their way, or wait for their acks: %d are in flight, and a round trip takes %s.",
		e.InflightRecords, short(e.from.busiest().paths(r).RTT)))
}

// slowTap finds a role that reads as fast as it can, or whose program runs over its whole input.
func slowTap(r *role) *api.Limit {
	if p, ok := find(r.parts, func(p part) bool { return p.after.Gathers == stream.WholeRuns }); ok {
		return r.limits(api.CauseSlowProgram, "With a key, several nodes share that work.",
			"Its program runs over %s of input on %s.", api.Size(p.after.Gathered), p.id())
	}
	if r.busy() < saturated {
		return nil
	}
	return cmp.Or(noCPU(r), r.limits(api.CauseSlowTap, "Split its input, and read the parts on several nodes with shared: true.",
		"It reads no faster: %s.", r.pace()))
}
