package sim

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"weir/sim/internal/timeline"
	"weir/topology"
)

// This file parses the steps of a scenario. A step is here one line of the script, which injects a fault or performs an
// administrator's action at a given time. The scenarioDriver executes the steps. All functions are pure.

// A step's verb says what it does. NODES stands for one or more targets: a node, a role, or a class of nodes such as
// "leader", optionally prefixed by "random". A step may end with "for TIME". Without that, it lasts until the end of the
// scenario, and killed or drained nodes stay down.
const (
	verbKill      = "kill"      // kill NODES: like SIGKILL; with "for", the nodes are restarted afterwards
	verbDrain     = "drain"     // drain NODES: shut down gracefully
	verbRestart   = "restart"   // restart NODES: kill, and start again immediately
	verbCrash     = "crash"     // crash NODES: kill, and lose all unsynced writes
	verbMove      = "move"      // move NODES: restart at a different address
	verbFreeze    = "freeze"    // freeze NODES: like SIGSTOP
	verbStarve    = "starve"    // starve NODES 2s: the nodes hardly get the CPU, and stall for up to this long at a time
	verbPause     = "pause"     // pause [ROLE]: like weir pause, for a role or the whole pipeline
	verbOmit      = "omit"      // omit ROLE: like weir apply, with a graph that lacks this role, which must be between a fork and a merge
	verbRecover   = "recover"   // recover NODE [behind 5s]: NODE is cut off for 5s, the other voters die, and weir cluster recover runs
	verbReplay    = "replay"    // replay: like weir dead replay --all, after the cause has been fixed
	verbRotate    = "rotate"    // rotate [kill NODES]: like weir cluster rotate; the nodes die partway through
	verbRerun     = "rerun"     // rerun: let the pipeline finish, then restart all nodes with more input
	verbStall     = "stall"     // stall NODES: handlers and sinks accept records, but do not finish them
	verbSlow      = "slow"      // slow NODES 10x: handlers and sinks take ten times as long
	verbReplace   = "replace"   // replace NODES: the input of these taps is replaced, which they notice at their next start
	verbBusy      = "busy"      // busy NODES: handlers and sinks ask for each record to be retried later
	verbFull      = "full"      // full NODES: the disks are full for sinks and whole-input roles
	verbBreak     = "break"     // break NODES: handlers fail every record, as if a local file were missing
	verbLag       = "lag"       // lag NODES 700ms [except log]: each sync takes this long, or all but the Raft log's
	verbLose      = "lose"      // lose NODES: cut the power of their machines, which crashes all nodes there
	verbWipe      = "wipe"      // wipe NODES: lose nodes and disks for good; fresh nodes join after "for"
	verbReinstall = "reinstall" // reinstall NODES: like wipe, but the fresh nodes have the old names
	verbExpect    = "expect"    // expect 95% within 2s: the taps must read 95% of their normal rate, each record acked within 2s
	verbAdd       = "add"       // add COUNT ROLE [behind nat|firewall]: start more nodes; the ROLE "bare" means none
	verbFirewall  = "firewall"  // firewall NODES: each node receives only replies to its own packets
	verbNAT       = "nat"       // nat NODES: like firewall, and peers see translated addresses, which expire
	verbPartition = "partition" // partition NODES | NODES: drop all packets between the groups
	verbCut       = "cut"       // cut NODES -> NODES: drop packets in this direction, or in both with <->
	verbLoss      = "loss"      // loss 5% [bursts 20] [on NODES [-> NODES]]: drop packets at random, optionally many in a row
	verbDuplicate = "duplicate" // duplicate 20%
	verbReorder   = "reorder"   // reorder 25% [by 20ms]
	verbDelay     = "delay"     // delay 50ms [jitter 20ms]
	verbBandwidth = "bandwidth" // bandwidth 1MiB [queue 64KiB]: per second and node
	verbMTU       = "mtu"       // mtu 1300: drop larger packets
)

var (
	nodeRemovalVerbs = []string{verbKill, verbDrain, verbRestart, verbCrash, verbLose, verbMove, verbWipe, verbReinstall}
	diskLossVerbs    = []string{verbWipe, verbReinstall}
	degradationVerbs = []string{verbFreeze, verbStarve, verbStall, verbSlow, verbBusy, verbFull, verbBreak, verbLag}
	networkVerbs     = []string{verbLoss, verbDuplicate, verbReorder, verbDelay, verbBandwidth, verbMTU}
	otherVerbs       = []string{verbPause, verbOmit, verbRerun, verbRecover, verbReplay, verbRotate, verbReplace, verbExpect, verbAdd, verbPartition, verbCut}
	allVerbs         = slices.Concat(nodeRemovalVerbs, degradationVerbs, otherVerbs, gatewayVerbs, networkVerbs)
)

// stepAction is the verb of a step with its parsed arguments. The verb determines which fields are set. A verb at the
// start of a field's comment names the step that uses the field.
type stepAction struct {
	verb          string
	groups        [][]stepTarget // the targets; several groups are the sides of a network fault
	victims       [][]stepTarget // rotate: the nodes to kill
	bidirectional bool           // the network fault applies in both directions

	fraction float64 // of packets; for expect, of the taps' input rate
	burst    float64 // loss: packets that are lost together; 0 makes losses independent
	// delay is the time argument of delay, reorder, lag, starve, expect ("within") and recover ("behind"). Only the verb delay has
	// a jitter.
	delay, jitter time.Duration
	bytes         int      // mtu: the packet size; bandwidth: bytes per second
	queueBytes    int      // bandwidth: the size of the queue
	factor        float64  // slow: how many times longer the work takes
	sparesLog     bool     // lag: the Raft log stays fast
	count         int      // add: the number of new nodes
	role          string   // add: their role
	gateway       string   // add: one of gatewayVerbs if the nodes are behind such a gateway for good
	roles         []string // pause and omit: the affected roles; empty means the whole pipeline
}

// stepTarget selects nodes for a step. The driver resolves it when the step starts.
type stepTarget struct {
	random    bool   // select only one of the matching nodes
	selector  string // the name of a node, a role, or a class of nodes
	isReplica bool   // selector is "owner" or "backup", and selects the nodes that hold that replica of a shard
}

var (
	// nodeClasses are the keywords that select several nodes, as the name of a role does. "rest" is all nodes that the
	// step's other targets do not select. noRoleName is the keyword "bare", for the nodes without a role.
	nodeClasses = append([]string{"all", "rest", "worker", "tap", "sink", noRoleName}, raftClasses...)
	// raftClasses are the classes whose members depend on the current Raft state.
	raftClasses = []string{"leader", "follower", "voter"}
)

// leaderSynonym may stand for "leader" in a step, and in the name of a built-in scenario.
const leaderSynonym = "orchestrator"

// Defaults and limits of actions.
const (
	defaultReorderDelay = 10 * time.Millisecond // ten round trips on a LAN
	defaultQueueBytes   = 64 << 10              // the per-port buffer of a cheap switch
	minMTU              = 576                   // bytes; every host must accept this size (RFC 791)
	maxSlowdown         = 1000
	maxBurst            = 10_000
	minRepeatInterval   = 10 * time.Millisecond
	restartDelay        = 200 * time.Millisecond // the time that a supervisor needs to restart a process
	maxBootSpread       = 2 * time.Second        // the longest time between the starts of machines that are powered on together
	minBandwidth        = 10 << 10               // bytes per second; less cannot carry the heartbeats
)

// parseStep parses "[at TIME | every TIME [from TIME] [until TIME]] VERB ... [for TIME]", and adds the resulting steps
// to the scenario.
func (p *scenarioParser) parseStep(words []string) (err error) {
	st := scenarioStep{line: p.line}
	var every, until time.Duration
	switch words[0] {
	case "at":
		if st.at, words, err = parseTimeClause(words); err != nil {
			return err
		}
	case "every":
		if every, words, err = parseTimeClause(words); err != nil {
			return err
		}
		if every < minRepeatInterval {
			return fmt.Errorf("every %v: at least %v", every, minRepeatInterval)
		}
		st.at, until = every, p.s.Length
		if len(words) > 0 && words[0] == "from" {
			st.at, words, err = parseTimeClause(words)
		}
		if err == nil && len(words) > 0 && words[0] == "until" {
			until, words, err = parseTimeClause(words)
		}
		if err != nil {
			return err
		}
	}
	if n := len(words); n > 2 && words[n-2] == "for" {
		if st.duration, err = parseDuration(words[n-1]); err != nil {
			return err
		}
		if st.duration == 0 {
			return errors.New("for 0s: a step must last longer")
		}
		words = words[:n-2]
	}
	if len(words) == 0 {
		return fmt.Errorf("the step does nothing: expected one of %s", strings.Join(allVerbs, ", "))
	}
	if st.action, err = p.parseAction(words[0], words[1:]); err != nil {
		return err
	}
	if st.action.verb == verbRecover && st.duration > 0 && st.action.delay >= st.duration {
		return fmt.Errorf("the step is over before the voters are lost: it must last longer than %v", st.action.delay)
	}
	if (st.action.verb == verbRerun || st.action.verb == verbReplay || st.action.verb == verbRotate && st.action.victims == nil) && st.duration > 0 {
		return fmt.Errorf("%s has no fixed duration: leave out \"for\"", st.action.verb)
	}
	st.text = strings.Join(words, " ")
	if st.duration > 0 {
		st.text += " for " + timeline.FormatDuration(st.duration)
	}
	return p.appendSteps(st, every, until)
}

// parseTimeClause parses a keyword followed by a time, such as "at 5s". It returns the time and the remaining words.
func parseTimeClause(words []string) (time.Duration, []string, error) {
	if len(words) < 2 {
		return 0, nil, fmt.Errorf("%s needs a time", words[0])
	}
	d, err := parseDuration(words[1])
	return d, words[2:], err
}

// appendSteps adds st to the scenario: once if every is 0, and otherwise repeatedly at that interval, up to until.
func (p *scenarioParser) appendSteps(st scenarioStep, every, until time.Duration) error {
	if st.at >= p.s.Length {
		return fmt.Errorf("%v is after the scenario's end, length %v", st.at, p.s.Length)
	}
	for ; ; st.at += every {
		if len(p.s.steps) == maxSteps {
			return fmt.Errorf("more than %d steps", maxSteps)
		}
		p.s.steps = append(p.s.steps, st)
		if every == 0 || st.at+every >= min(until, p.s.Length) {
			return nil
		}
	}
}

// parseAction parses the arguments that follow a verb.
func (p *scenarioParser) parseAction(verb string, words []string) (a stepAction, err error) {
	a.verb = verb
	switch verb {
	case verbKill, verbDrain, verbRestart, verbCrash, verbLose, verbMove, verbFreeze, verbStall, verbBusy, verbFull, verbBreak,
		verbNAT, verbFirewall:
		a.groups, err = p.parseGroups(words, "|", 1)
	case verbWipe, verbReinstall:
		err = p.parseWipe(&a, words)
	case verbReplace:
		a.groups, err = p.parseGroups(words, "|", 1)
		if err == nil {
			err = p.validateReplace(words[len(words)-1])
		}
	case verbSlow:
		if len(words) < 2 {
			return a, errors.New("expected: slow NODES 10x")
		}
		last := len(words) - 1
		digits, ok := strings.CutSuffix(words[last], "x")
		a.factor, err = strconv.ParseFloat(digits, 64)
		if !ok || err != nil || !(a.factor > 1 && a.factor <= maxSlowdown) {
			return a, fmt.Errorf("%q is not a factor above 1x and up to %dx", words[last], maxSlowdown)
		}
		a.groups, err = p.parseGroups(words[:last], "|", 1)
	case verbLag:
		err = p.parseLag(&a, words)
	case verbStarve:
		err = p.parseNodesAndTime(&a, words)
	case verbExpect:
		err = p.parseExpect(&a, words)
	case verbAdd:
		err = p.parseAdd(&a, words)
	case verbOmit:
		a.roles, err = p.parseOmit(words)
	case verbPause:
		a.roles, err = p.parsePause(words)
	case verbRecover:
		err = p.parseRecover(&a, words)
	case verbRotate:
		err = p.parseRotate(&a, words)
	case verbRerun:
		err = p.validateRerun(words)
	case verbReplay:
		err = p.validateReplay(words)
	case verbPartition:
		a.groups, err = p.parseGroups(words, "|", 2)
	case verbCut:
		a.bidirectional = slices.Contains(words, "<->")
		a.groups, err = p.parseGroups(words, map[bool]string{true: "<->", false: "->"}[a.bidirectional], 2)
		if err == nil && len(a.groups) > 2 {
			err = errors.New("a cut has two sides")
		}
	case verbLoss, verbDuplicate, verbReorder, verbDelay, verbBandwidth, verbMTU:
		err = p.parseNetworkFault(&a, words)
	default:
		err = unknownWordError("word", verb, slices.Concat(allVerbs, setupKeywords)...)
	}
	return a, err
}

// validateReplace checks the target of a "replace" step. If it is a role or a node with roles, it must include a tap.
func (p *scenarioParser) validateReplace(word string) (err error) {
	for _, r := range p.s.Roles {
		if r.Name != word && !slices.Contains(p.s.nodeNames(r.Name), p.s.resolveNodeName(word)) {
			continue
		}
		if r.Kind == topology.KindTap {
			return nil
		}
		err = fmt.Errorf("replace %s: only a tap has an input to replace", word)
	}
	return err
}

// parseAdd parses the arguments of "add COUNT ROLE [behind nat|firewall]".
func (p *scenarioParser) parseAdd(a *stepAction, words []string) (err error) {
	if len(words) == 4 && words[2] == "behind" {
		a.gateway, words = words[3], words[:2]
		if !slices.Contains(gatewayVerbs, a.gateway) {
			return unknownWordError("gateway", a.gateway, gatewayVerbs...)
		}
	}
	if len(words) != 2 {
		return errors.New("expected: add COUNT ROLE [behind nat|firewall]")
	}
	if a.count, err = parseInt(words[0], 1, maxNodes); err != nil {
		return err
	}
	a.role = words[1]
	if roles := append(p.s.Graph.Roles(), noRoleName); !slices.Contains(roles, a.role) {
		return unknownWordError("role", a.role, roles...)
	}
	if findRole(p.s.Roles, a.role).Kind == topology.KindTap {
		return fmt.Errorf("add %s: a tap cannot have more nodes", a.role)
	}
	return nil
}

// parsePause parses the argument of "pause", and returns the roles to pause. The argument is a role, or one of tap,
// worker and sink for all roles of that class. Without an argument the result is nil, which means the whole pipeline.
func (p *scenarioParser) parsePause(words []string) (roles []string, err error) {
	if len(words) == 0 {
		return nil, nil
	}
	word := words[0]
	for _, r := range p.s.Roles {
		if r.Name == word {
			roles = []string{word}
			break
		}
		if classOf(r.Kind) == word {
			roles = append(roles, r.Name)
		}
	}
	switch {
	case len(roles) > 0 && len(words) == 1:
		return roles, nil
	case len(words) > 1, word == leaderSynonym, p.checkTargetExists(stepTarget{selector: word}) == nil:
		return nil, fmt.Errorf("pause %s: expected one role, or none for the whole pipeline; use freeze to stop nodes", strings.Join(words, " "))
	}
	return nil, unknownWordError("role", word, p.s.Graph.Roles()...)
}

// parseNetworkFault parses the amount and the scope of a network fault, as in "5% bursts 20 on NODES -> NODES".
func (p *scenarioParser) parseNetworkFault(a *stepAction, words []string) (err error) {
	if i := slices.Index(words, "on"); i >= 0 {
		sep := "->"
		if a.bidirectional = !slices.Contains(words[i:], sep); a.bidirectional {
			sep = "<->"
		}
		if a.groups, err = p.parseGroups(words[i+1:], sep, 1); err != nil {
			return err
		}
		if len(a.groups) > 2 {
			return fmt.Errorf("%s has more than two sides", a.verb)
		}
		words = words[:i]
	}
	if len(words) != 1 && len(words) != 3 {
		return fmt.Errorf("%s: expected an amount, and at most one more word with its value", a.verb)
	}
	// Pad words, so that a missing option and its value read as "".
	words = append(slices.Clone(words), "", "")
	word, value := words[1], words[2]
	option, parseValue := "", func() error { return nil }
	switch a.verb {
	case verbLoss:
		a.fraction, err = parsePercent(words[0])
		option, parseValue = "bursts", func() error {
			n, err := parseInt(value, 1, maxBurst)
			a.burst = float64(n)
			return err
		}
	case verbDuplicate:
		a.fraction, err = parsePercent(words[0])
	case verbReorder:
		a.fraction, err = parsePercent(words[0])
		a.delay = defaultReorderDelay
		option, parseValue = "by", func() (err error) { a.delay, err = parseDuration(value); return err }
	case verbDelay:
		a.delay, err = parseDuration(words[0])
		option, parseValue = "jitter", func() (err error) { a.jitter, err = parseDuration(value); return err }
	case verbBandwidth:
		a.bytes, err = parseBytes(words[0])
		if err == nil && a.bytes < minBandwidth {
			err = fmt.Errorf("bandwidth %s: at least %dKiB a second", words[0], minBandwidth>>10)
		}
		a.queueBytes = defaultQueueBytes
		option, parseValue = "queue", func() (err error) { a.queueBytes, err = parseBytes(value); return err }
	default:
		a.bytes, err = parseBytes(words[0])
		if err == nil && a.bytes < minMTU {
			err = fmt.Errorf("mtu %s: at least %d bytes", words[0], minMTU)
		}
	}
	if err != nil {
		return err
	}
	return parseOption(word, option, parseValue)
}

// parseOption handles the optional keyword that may follow the amount of a network fault. If word is the keyword want,
// it calls parse to read the value. An empty want allows no option.
func parseOption(word, want string, parse func() error) error {
	switch {
	case word == "":
		return nil
	case want == "":
		return fmt.Errorf("%q has no meaning here", word)
	case word != want:
		return unknownWordError("word", word, want)
	}
	return parse()
}

// parseGroups parses at least minGroups groups of targets, which are separated by the word sep.
func (p *scenarioParser) parseGroups(words []string, sep string, minGroups int) (groups [][]stepTarget, err error) {
	groups = [][]stepTarget{nil}
	for i := 0; i < len(words); i++ {
		last := len(groups) - 1
		t := stepTarget{selector: words[i]}
		switch {
		case t.selector == sep:
			groups = append(groups, nil)
			continue
		case t.selector == "random":
			if i++; i == len(words) {
				return nil, errors.New("random needs a role or a class of nodes after it")
			}
			t = stepTarget{random: true, selector: words[i]}
		}
		t.selector = p.s.resolveNodeName(t.selector)
		if t.selector == leaderSynonym && p.checkTargetExists(t) != nil { // A role or a node may have that name.
			t.selector = "leader"
		}
		err := p.checkTargetExists(t)
		// "owner" and "backup" refer to shards. Those exist only if the scenario runs the real roles of a user's pipeline file,
		// in which case p.s.Real is set, and not with synthetic work.
		t.isReplica = err != nil && p.s.Real != nil && (t.selector == classOwner || t.selector == classBackup)
		if err != nil && !t.isReplica {
			return nil, err
		}
		groups[last] = append(groups[last], t)
	}
	if slices.ContainsFunc(groups, func(g []stepTarget) bool { return len(g) == 0 }) {
		return nil, errors.New("the step or one of its sides names no node")
	}
	if len(groups) < minGroups {
		return nil, fmt.Errorf("expected %d sides with %s between them", minGroups, sep)
	}
	return groups, p.checkDisjoint(groups)
}

// checkTargetExists checks that a target is a known node, role or class. Nodes that an earlier line adds are known.
func (p *scenarioParser) checkTargetExists(t stepTarget) error {
	names := slices.Concat(p.knownNodeNames(), p.s.Graph.Roles(), nodeClasses)
	if slices.Contains(names, t.selector) {
		return nil
	}
	return unknownWordError("node", t.selector, names...)
}

// knownNodeNames returns the names of all initial nodes, and of those that the "add" steps parsed so far create.
func (p *scenarioParser) knownNodeNames() []string {
	names := p.s.allNames()
	count := make(map[string]int)
	for _, st := range p.s.steps {
		if a := st.action; a.verb == verbAdd {
			if count[a.role] == 0 {
				count[a.role] = len(p.s.nodeNames(a.role))
			}
			for range a.count {
				count[a.role]++
				names = append(names, nodeName(a.role, count[a.role]))
			}
		}
	}
	return names
}

// checkDisjoint checks that no node is in two groups. It cannot check targets such as "leader", whose nodes are only
// known at run time.
func (p *scenarioParser) checkDisjoint(groups [][]stepTarget) error {
	side := make(map[string]int)
	for i, g := range groups {
		for _, t := range g {
			for _, name := range p.s.knownTargetNodes(t) {
				if j, ok := side[name]; ok && j != i {
					return fmt.Errorf("%s is on two sides at once", name)
				}
				side[name] = i
			}
		}
	}
	return nil
}
