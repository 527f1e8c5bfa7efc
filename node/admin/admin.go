// Package admin answers calls that show or change the cluster. People can call any node, which then calls the others.
//
// Each call runs in the goroutine of its request or stream.
package admin

import (
	"log/slog"
	"maps"
	"sync/atomic"

	"time"

	"golang.org/x/sync/singleflight"

	"weir/consensus"
	"weir/gossip"
	"weir/node/api"
	"weir/node/letters"
	"weir/node/peers"
	"weir/node/report"
	"weir/node/runner"
	"weir/stream"
	"weir/topology"
)

// Config is what an Admin uses of its node.
type Config struct {
	Self      topology.Node
	Cluster   string // its name
	Version   string // of the program
	DataDir   string // "" = none
	Simulated bool   // the figures of this machine say nothing about the node
	Consensus *consensus.Consensus
	Gossip    *gossip.Gossip
	Peers     *peers.Peers
	Runner    *runner.Runner
	Letters   *letters.Letters
	Budget    *stream.Budget
	Logbook   *Logbook // nil: weir logs shows nothing of this node
	Leave     func()   // makes the node finish its work and leave; returns at once
	Paths     func() map[topology.NodeID]report.Path
	Slack     func() time.Duration // how much longer than usual to wait for peers
	Log       *slog.Logger
}

// Admin answers calls. Its methods may be called concurrently.
type Admin struct {
	cfg         Config
	sampling    singleflight.Group // of Why
	history     report.History
	events      *peers.Journal[api.Event]
	recovering  atomic.Bool // Recover is at work
	submissions submissions
	probes      chan struct{} // a semaphore
}

// New makes the admin of a node.
func New(cfg Config) *Admin {
	return &Admin{
		cfg: cfg, events: peers.NewJournal[api.Event](eventsMax), submissions: submissions{turn: make(chan struct{}, 1)},
		probes: make(chan struct{}, probesMax),
	}
}

// Answers are the calls of peers.
func (a *Admin) Answers() map[string]peers.Answer {
	answers := map[string]peers.Answer{
		"status": a.answerStatus, "state": a.answerState, "drain": a.answerDrain, "end": a.answerEnd, "peek": a.answerPeek, "logs": a.answerLogs,
		"jobs/work": peers.Once(a.answerWork), "sample": peers.Once(a.answerSample), "node": peers.Once(a.answerNode),
	}
	maps.Copy(answers, a.cfg.Letters.Answers())
	return answers
}
