package sim

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"weir/node"
	"weir/node/api"
	"weir/sim/fault"
)

// joiner is a node without roles and pipelines, and its log.
type joiner struct {
	*labNode
	log *logLines
}

// joiners starts the nodes n1, n2 and so on. Each gets a list of seeds, by their numbers; without any it begins a cluster.
func (l *lab) joiners(seeds ...[]int) (nodes []joiner) {
	l.t.Helper()
	for _, join := range seeds {
		log := new(logLines)
		nodes = append(nodes, joiner{l.startWith(func(cfg *node.Config) {
			log.keep(cfg)
			cfg.Pipelines, cfg.Join = nil, nil
			for _, seed := range join {
				cfg.Join = append(cfg.Join, labAddr(seed).String())
			}
		}, fmt.Sprint("n", len(l.seeds)+1)), log})
	}
	return nodes
}

// joined waits until the node has joined a cluster, and checks that it is the one of this log.
func (j joiner) joined(t *testing.T, log string) {
	t.Helper()
	if line := j.log.await(t, "joined the cluster"); !strings.Contains(line, "log="+log) {
		t.Errorf("%s, want log %s", line, log)
	}
}

func knowsThree(st api.Status) bool { return len(st.Nodes) == 3 }

// Nodes started with one command line wait for one init on any of them; a second is refused.
func TestInit(t *testing.T) {
	inTidyLab(t, "tap -> sink", func(t *testing.T, l *lab) {
		all := []int{1, 2, 3}
		nodes := l.joiners(all, all, all)
		for _, n := range nodes {
			line := n.log.await(t, "waiting for a cluster")
			if !strings.Contains(line, "it belongs to no cluster yet: unless the nodes have --expect, run weir cluster init") || strings.Contains(line, n.Addr()) {
				t.Errorf("%s waits with %s", n.Addr(), line)
			}
		}
		made, err := nodes[1].Init(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes {
			n.joined(t, made.Log)
		}
		want := "cluster " + made.Cluster + ": there is a cluster already: this node belongs to log " + made.Log
		for _, n := range nodes {
			_, err := n.Init(t.Context())
			if e, ok := errors.AsType[*api.Error](err); !ok || e.Text != want || e.Exit != 1 {
				t.Errorf("a second init: %v, want %s", err, want)
			}
		}
	})
}

// A node that is told to make a cluster first asks its seeds.
func TestInitAsksTheSeeds(t *testing.T) {
	inTidyLab(t, "tap -> sink", func(t *testing.T, l *lab) {
		l.joiners(nil)
		l.until("n1", "a leader", led(1))
		late := l.joiners([]int{1})[0]
		if _, err := late.Init(t.Context()); err == nil || !strings.Contains(err.Error(), "there is a cluster already: ") {
			t.Errorf("init of a node whose seed belongs to a cluster: %v", err)
		}
	})
}

// Two clusters of one secret that were initialised apart say so on both sides, once, and stay apart.
func TestInitApart(t *testing.T) {
	inTidyLab(t, "tap -> sink", func(t *testing.T, l *lab) {
		a := l.joiners([]int{2})[0]
		made, err := a.Init(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		lift := l.net.Impose(fault.Cut{}, fault.Scope{}) // a node without a log takes any connection
		b := l.joiners(nil)[0]
		l.until("n2", "a cluster of its own", led(1))
		_, err = b.Init(t.Context())
		other := regexp.MustCompile(`this node belongs to log (\w{16})$`).FindStringSubmatch(fmt.Sprint(err))
		if other == nil {
			t.Fatalf("the second cluster does not name its log: %v", err)
		}
		lift()
		for _, n := range []joiner{a, b} {
			line := n.log.await(t, "connection refused")
			for _, want := range []string{made.Log, other[1], "initialised apart: keep one of the two"} {
				if !strings.Contains(line, want) {
					t.Errorf("%q is not in %s", want, line)
				}
			}
		}
		time.Sleep(3 * time.Second) // it is tried every half second
		for _, n := range []joiner{a, b} {
			if found := n.log.with("level=WARN"); len(found) != 1 {
				t.Errorf("said %d times:\n%s", len(found), strings.Join(found, ""))
			}
			if roster := n.View().Roster; len(roster) != 1 {
				t.Errorf("%s has the roster %v, want itself alone", n.ID(), roster)
			}
		}
	})
}

// Two nodes that know each other only by a third, and are told to make a cluster at the same moment, make one.
func TestInitAtOnce(t *testing.T) {
	inTidyLab(t, "tap -> sink", func(t *testing.T, l *lab) {
		nodes := l.joiners([]int{2, 3}, []int{1}, []int{1})
		for id := range l.nodes {
			l.until(id, "gossip knows all", knowsThree)
		}
		type answer struct {
			made api.Cluster
			err  error
		}
		answers := make(chan answer)
		for _, n := range nodes[1:] {
			go func() { // ended by the limit of Init
				made, err := n.Init(t.Context())
				answers <- answer{made, err}
			}()
		}
		one, other := <-answers, <-answers
		if one.err != nil {
			one, other = other, one
		}
		if one.err != nil || other.err == nil {
			t.Fatalf("one of two makes the cluster, got %v and %v", one.err, other.err)
		}
		for _, n := range nodes {
			n.joined(t, one.made.Log)
		}
	})
}

// Nobody joins by the node that makes the cluster: the others find its log all the same.
func TestInitWhereNobodyJoins(t *testing.T) {
	inTidyLab(t, "tap -> sink", func(t *testing.T, l *lab) {
		const nobody = 9
		nodes := l.joiners([]int{nobody}, []int{1}, []int{1})
		l.until("n3", "gossip knows all", knowsThree)
		made, err := nodes[2].Init(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes {
			n.joined(t, made.Log)
		}
	})
}
