package sim

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"weir/topology"
)

// This file is pure.

// The verbs of steps. NODES are targets, as Scenario describes them. A step may end with "for TIME". Without it, it
// lasts until the scenario's length is over, and killed and drained nodes stay away.
const (
	verbKill      = "kill"      // kill NODES: their processes end at once; "for" starts them again
	verbDrain     = "drain"     // drain NODES: they leave in good order
	verbRestart   = "restart"   // restart NODES: kill, and start again at once
	verbCrash     = "crash"     // crash NODES: kill, and their disks lose what was not synced
	verbMove      = "move"      // move NODES: restart at another address
	verbFreeze    = "freeze"    // freeze NODES: as SIGSTOP does
	verbPause     = "pause"     // pause [ROLE]: as weir pause does, for a role or the whole pipeline
	verbOmit      = "omit"      // omit ROLE: as weir apply does with a file that lacks this role of a branch
	verbRecover   = "recover"   // recover NODE [behind 5s]: all other voters are lost, and weir cluster recover is typed there
	verbReplay    = "replay"    // replay: as weir dead replay --all does, after the cause was mended
	verbRotate    = "rotate"    // rotate [kill NODES]: as weir cluster rotate does; the nodes die at some moment of it
	verbRerun     = "rerun"     // rerun: the input ends; when the pipeline has finished, all nodes start again, and find more
	verbStall     = "stall"     // stall NODES: their handlers and sinks take records and do not finish them
	verbSlow      = "slow"      // slow NODES 10x: their handlers and sinks take ten times as long
	verbReplace   = "replace"   // replace NODES: these taps find another input at their next start
	verbBusy      = "busy"      // busy NODES: their handlers and sinks ask to try each record later
	verbFull      = "full"      // full NODES: their disks have no room for sinks and whole roles
	verbBreak     = "break"     // break NODES: their handlers fail every record, as if a file were missing there
	verbLag       = "lag"       // lag NODES 700ms: each sync of their sinks and their logs takes so long
	verbLose      = "lose"      // lose NODES: crash all nodes on their machines
	verbWipe      = "wipe"      // wipe NODES: they are lost for good with their disks; "for" is the time until fresh ones join
	verbReinstall = "reinstall" // reinstall NODES: wipe, but the fresh nodes have the old names
	verbExpect    = "expect"    // expect 95% within 2s: this share of the rate is read, and acked so soon
	verbAdd       = "add"       // add 50 ROLE, or 3 bare
	verbPartition = "partition" // partition NODES | NODES: packets between the groups are lost
	verbCut       = "cut"       // cut NODES -> NODES: packets in this direction are lost; <->: in both
	verbLoss      = "loss"      // loss 5% [bursts 20] [on NODES [-> NODES]]
	verbDuplicate = "duplicate" // duplicate 20%
	verbReorder   = "reorder"   // reorder 25% [by 20ms]
	verbDelay     = "delay"     // delay 50ms [jitter 20ms]
	verbBandwidth = "bandwidth" // bandwidth 1MiB [queue 64KiB]: a second, for each node
	verbMTU       = "mtu"       // mtu 1300: larger packets are lost
)

var (
	removingVerbs  = []string{verbKill, verbDrain, verbRestart, verbCrash, verbLose, verbMove, verbWipe, verbReinstall}
	wipingVerbs    = []string{verbWipe, verbReinstall}
	hinderingVerbs = []string{verbFreeze, verbStall, verbSlow, verbBusy, verbFull, verbBreak, verbLag}
	networkVerbs   = []string{verbLoss, verbDuplicate, verbReorder, verbDelay, verbBandwidth, verbMTU}
	otherVerbs     = []string{verbPause, verbOmit, verbRerun, verbRecover, verbReplay, verbRotate, verbReplace, verbExpect, verbAdd, verbPartition, verbCut}
	verbs          = slices.Concat(removingVerbs, hinderingVerbs, otherVerbs, networkVerbs)
)

// action is what a step does. Its verb says which fields count.
type action struct {
	verb    string
	groups  [][]target // partition and cut: the sides
	victims [][]target // rotate
	both    bool       // cut and on: in both directions

	share         float64
	burst         float64 // packets that are lost together; 0 = each packet is lost by itself
	delay, jitter time.Duration
	bytes         int // mtu; bandwidth: a second
	queue         int // bytes
	factor        float64
	count         int
	role          string   // add
	roles         []string // pause and omit; empty = the whole pipeline
}

// target names nodes. The director finds them when the step begins.
type target struct {
	random  bool
	word    string // a node, a role or one of classes
	replica bool   // The word is classOwner or classBackup, and names no role or node.
}

var (
	// classes are the words for several nodes, besides the names of roles.
	classes = append([]string{"all", "rest", "worker", "tap", "sink", bareName}, votingClasses...)
	// votingClasses are those that the log decides.
	votingClasses = []string{"leader", "follower", "voter"}
)

// leaderSynonym may stand for "leader" in a step, and in the name of a built-in scenario.
const leaderSynonym = "orchestrator"

// Defaults and limits of actions.
const (
	reorderBy      = 10 * time.Millisecond // ten round trips of a LAN
	queueDefault   = 64 << 10              // bytes: what a cheap switch has per port
	mtuLeast       = 576                   // bytes: every host must take so much (RFC 791)
	factorMost     = 1000
	burstMost      = 10_000
	everyLeast     = 10 * time.Millisecond
	restartPause   = 200 * time.Millisecond // what a supervisor needs to start a process again
	bootsApart     = 2 * time.Second        // the longest time between starts of machines that are switched on together
	bandwidthLeast = 10 << 10               // bytes a second: less does not carry the heartbeats
)

// step reads "[at TIME | every TIME [from TIME] [until TIME]] VERB ... [for TIME]".
func (p *parser) step(words []string) (err error) {
	st := step{line: p.line}
	var every, until time.Duration
	switch words[0] {
	case "at":
		if st.at, words, err = timeAfter(words); err != nil {
			return err
		}
	case "every":
		if every, words, err = timeAfter(words); err != nil {
			return err
		}
		if every < everyLeast {
			return fmt.Errorf("every %v: at least %v", every, everyLeast)
		}
		st.at, until = every, p.s.Length
		if len(words) > 0 && words[0] == "from" {
			st.at, words, err = timeAfter(words)
		}
		if err == nil && len(words) > 0 && words[0] == "until" {
			until, words, err = timeAfter(words)
		}
		if err != nil {
			return err
		}
	}
	if n := len(words); n > 2 && words[n-2] == "for" {
		if st.lasts, err = duration(words[n-1]); err != nil {
			return err
		}
		if st.lasts == 0 {
			return errors.New("for 0s: a step must last longer")
		}
		words = words[:n-2]
	}
	if len(words) == 0 {
		return fmt.Errorf("the step does nothing: want one of %s", strings.Join(verbs, ", "))
	}
	if st.act, err = p.action(words[0], words[1:]); err != nil {
		return err
	}
	if st.act.verb == verbRecover && st.lasts > 0 && st.act.delay >= st.lasts {
		return fmt.Errorf("the step is over before the voters are lost: it must last longer than %v", st.act.delay)
	}
	if (st.act.verb == verbRerun || st.act.verb == verbReplay || st.act.verb == verbRotate && st.act.victims == nil) && st.lasts > 0 {
		return fmt.Errorf("%s lasts as long as it takes: leave out \"for\"", st.act.verb)
	}
	st.text = strings.Join(words, " ")
	if st.lasts > 0 {
		st.text += " for " + shortTime(st.lasts)
	}
	return p.schedule(st, every, until)
}

// timeAfter reads the time after the first word.
func timeAfter(words []string) (time.Duration, []string, error) {
	if len(words) < 2 {
		return 0, nil, fmt.Errorf("%s needs a time", words[0])
	}
	d, err := duration(words[1])
	return d, words[2:], err
}

// schedule adds the step to the scenario, once or every so often.
func (p *parser) schedule(st step, every, until time.Duration) error {
	if st.at >= p.s.Length {
		return fmt.Errorf("%v is after the scenario's end, length %v", st.at, p.s.Length)
	}
	for ; ; st.at += every {
		if len(p.s.steps) == stepsMax {
			return fmt.Errorf("more than %d steps", stepsMax)
		}
		p.s.steps = append(p.s.steps, st)
		if every == 0 || st.at+every >= min(until, p.s.Length) {
			return nil
		}
	}
}

// action reads the words after a verb.
func (p *parser) action(verb string, words []string) (a action, err error) {
	a.verb = verb
	switch verb {
	case verbKill, verbDrain, verbRestart, verbCrash, verbLose, verbMove, verbFreeze, verbStall, verbBusy, verbFull, verbBreak:
		a.groups, err = p.groups(words, "|", 1)
	case verbWipe, verbReinstall:
		err = p.wiping(&a, words)
	case verbReplace:
		a.groups, err = p.groups(words, "|", 1)
		if err == nil {
			err = p.checkReplace(words[len(words)-1])
		}
	case verbSlow:
		if len(words) < 2 {
			return a, errors.New("want: slow NODES 10x")
		}
		last := len(words) - 1
		digits, ok := strings.CutSuffix(words[last], "x")
		a.factor, err = strconv.ParseFloat(digits, 64)
		if !ok || err != nil || !(a.factor > 1 && a.factor <= factorMost) {
			return a, fmt.Errorf("%q is not a factor above 1x and up to %dx", words[last], factorMost)
		}
		a.groups, err = p.groups(words[:last], "|", 1)
	case verbLag:
		err = p.lag(&a, words)
	case verbExpect:
		err = p.expectation(&a, words)
	case verbAdd:
		err = p.add(&a, words)
	case verbOmit:
		a.roles, err = p.omitted(words)
	case verbPause:
		a.roles, err = p.paused(words)
	case verbRecover:
		err = p.recovery(&a, words)
	case verbRotate:
		err = p.rotation(&a, words)
	case verbRerun:
		err = p.checkRerun(words)
	case verbReplay:
		err = p.checkReplay(words)
	case verbPartition:
		a.groups, err = p.groups(words, "|", 2)
	case verbCut:
		a.both = slices.Contains(words, "<->")
		a.groups, err = p.groups(words, map[bool]string{true: "<->", false: "->"}[a.both], 2)
		if err == nil && len(a.groups) > 2 {
			err = errors.New("a cut has two sides")
		}
	case verbLoss, verbDuplicate, verbReorder, verbDelay, verbBandwidth, verbMTU:
		err = p.netFault(&a, words)
	default:
		err = unknown("word", verb, slices.Concat(verbs, headerWords)...)
	}
	return a, err
}

// checkReplace checks that a word which names a role, or a node with roles, names a tap.
func (p *parser) checkReplace(word string) (err error) {
	for _, r := range p.s.Roles {
		if r.Name != word && !slices.Contains(p.s.nodeNames(r.Name), p.s.resolve(word)) {
			continue
		}
		if r.Kind == topology.KindTap {
			return nil
		}
		err = fmt.Errorf("replace %s: only a tap has an input to replace", word)
	}
	return err
}

// add reads "COUNT ROLE".
func (p *parser) add(a *action, words []string) (err error) {
	if len(words) != 2 {
		return errors.New("want: add COUNT ROLE")
	}
	if a.count, err = number(words[0], 1, nodesMax); err != nil {
		return err
	}
	a.role = words[1]
	if roles := append(p.s.Graph.Roles(), bareName); !slices.Contains(roles, a.role) {
		return unknown("role", a.role, roles...)
	}
	if roleIn(p.s.Roles, a.role).Kind == topology.KindTap {
		return fmt.Errorf("add %s: a tap cannot have more nodes", a.role)
	}
	return nil
}

// paused reads a role, or tap, worker or sink for all roles of a kind, or nothing for the whole pipeline.
func (p *parser) paused(words []string) (roles []string, err error) {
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
	case len(words) > 1, word == leaderSynonym, p.known(target{word: word}) == nil:
		return nil, fmt.Errorf("pause %s: want one role, or none for the whole pipeline; use freeze to stop nodes", strings.Join(words, " "))
	}
	return nil, unknown("role", word, p.s.Graph.Roles()...)
}

// netFault reads the amount of a fault of the network, and its place: "5% bursts 20 on NODES -> NODES".
func (p *parser) netFault(a *action, words []string) (err error) {
	if i := slices.Index(words, "on"); i >= 0 {
		sep := "->"
		if a.both = !slices.Contains(words[i:], sep); a.both {
			sep = "<->"
		}
		if a.groups, err = p.groups(words[i+1:], sep, 1); err != nil {
			return err
		}
		if len(a.groups) > 2 {
			return fmt.Errorf("%s has more than two sides", a.verb)
		}
		words = words[:i]
	}
	if len(words) != 1 && len(words) != 3 {
		return fmt.Errorf("%s: want an amount, and at most one more word with its value", a.verb)
	}
	words = append(slices.Clone(words), "", "")
	word, value := words[1], words[2]
	switch a.verb {
	case verbLoss:
		a.share, err = share(words[0])
		return cmp.Or(err, option(word, "bursts", func() (err error) {
			n, err := number(value, 1, burstMost)
			a.burst = float64(n)
			return err
		}))
	case verbDuplicate:
		a.share, err = share(words[0])
		return cmp.Or(err, option(word, "", nil))
	case verbReorder:
		a.share, err = share(words[0])
		a.delay = reorderBy
		return cmp.Or(err, option(word, "by", func() (err error) { a.delay, err = duration(value); return err }))
	case verbDelay:
		a.delay, err = duration(words[0])
		return cmp.Or(err, option(word, "jitter", func() (err error) { a.jitter, err = duration(value); return err }))
	case verbBandwidth:
		a.bytes, err = bytesOf(words[0])
		if err == nil && a.bytes < bandwidthLeast {
			err = fmt.Errorf("bandwidth %s: at least %dKiB a second", words[0], bandwidthLeast>>10)
		}
		a.queue = queueDefault
		return cmp.Or(err, option(word, "queue", func() (err error) { a.queue, err = bytesOf(value); return err }))
	}
	a.bytes, err = bytesOf(words[0])
	if err == nil && a.bytes < mtuLeast {
		err = fmt.Errorf("mtu %s: at least %d bytes", words[0], mtuLeast)
	}
	return cmp.Or(err, option(word, "", nil))
}

// option reads the one word that may follow an amount; want = "" allows none.
func option(word, want string, read func() error) error {
	switch {
	case word == "":
		return nil
	case want == "":
		return fmt.Errorf("%q has no meaning here", word)
	case word != want:
		return unknown("word", word, want)
	}
	return read()
}

// groups reads groups of targets with sep between them.
func (p *parser) groups(words []string, sep string, least int) (groups [][]target, err error) {
	groups = [][]target{nil}
	for i := 0; i < len(words); i++ {
		last := len(groups) - 1
		t := target{word: words[i]}
		switch {
		case t.word == sep:
			groups = append(groups, nil)
			continue
		case t.word == "random":
			if i++; i == len(words) {
				return nil, errors.New("random needs a role or a class of nodes after it")
			}
			t = target{random: true, word: words[i]}
		}
		t.word = p.s.resolve(t.word)
		if t.word == leaderSynonym && p.known(t) != nil { // A role or a node may have that name.
			t.word = "leader"
		}
		err := p.known(t)
		t.replica = err != nil && p.s.Real != nil && (t.word == classOwner || t.word == classBackup)
		if err != nil && !t.replica {
			return nil, err
		}
		groups[last] = append(groups[last], t)
	}
	if slices.ContainsFunc(groups, func(g []target) bool { return len(g) == 0 }) {
		return nil, errors.New("the step or one of its sides names no node")
	}
	if len(groups) < least {
		return nil, fmt.Errorf("want %d sides with %s between them", least, sep)
	}
	return groups, p.disjoint(groups)
}

// known checks that a target names something. Nodes that an earlier line adds count.
func (p *parser) known(t target) error {
	names := slices.Concat(p.names(), p.s.Graph.Roles(), classes)
	if slices.Contains(names, t.word) {
		return nil
	}
	return unknown("node", t.word, names...)
}

// names lists all nodes, with those that the steps read so far add.
func (p *parser) names() []string {
	names := p.s.allNames()
	count := make(map[string]int)
	for _, st := range p.s.steps {
		if a := st.act; a.verb == verbAdd {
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

// disjoint checks that no node is named on two sides.
func (p *parser) disjoint(groups [][]target) error {
	side := make(map[string]int)
	for i, g := range groups {
		for _, t := range g {
			for _, name := range p.s.namedBy(t) {
				if j, ok := side[name]; ok && j != i {
					return fmt.Errorf("%s is on two sides at once", name)
				}
				side[name] = i
			}
		}
	}
	return nil
}

// shortTime writes a time without zero parts: 1m, not 1m0s.
func shortTime(d time.Duration) string {
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}
