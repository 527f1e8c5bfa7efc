// Package admin, which programs that use weir do not need, answers calls that show or change the cluster. People can call any node, which
// then calls the others.
//
// Each call runs in the goroutine of its request or stream.
package admin

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/internal/jobs"
	"weir/internal/jobs/queue"
	"weir/internal/proposal"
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
	Expects   bool   // the node forms a cluster by itself, once its peers are there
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

	Supervised bool // weir run or weir up has started the node, and prints the failure of its pipeline itself

	ClusterNow func() string // returns the name, which changes with the secret; nil = it is Cluster

	Voters          int          // how many voters the cluster should have
	ClusterReplaced func() error // returns the evidence that the node's cluster no longer exists, or nil; may be nil
}

// cluster returns the name of the cluster.
func (c *Config) cluster() string {
	if c.ClusterNow == nil {
		return c.Cluster
	}
	return c.ClusterNow()
}

// Admin answers calls. Its methods may be called concurrently. It changes pipelines and nodes itself, and passes all else to its parts.
type Admin struct {
	cfg      Config
	proposer proposal.Proposer
	jobs     *queue.Manager
	monitor  *monitor
	recovery *recovery
	events   *eventLog
	follower follower
	tokens   tokens
	surveys  sharedSurveys
}

// New makes the admin of a node.
func New(cfg Config) *Admin {
	proposer, m := proposal.New(cfg.Consensus, cfg.Gossip), &monitor{cfg: &cfg}
	r := &recovery{cfg: &cfg, survey: m.survey}
	m.recovering = &r.running
	return &Admin{
		cfg: cfg, proposer: proposer, monitor: m, recovery: r, follower: follower{&cfg}, tokens: tokens{proposer},
		jobs:   queue.New(cfg.Self.ID, cfg.Consensus, cfg.Gossip, cfg.Peers, func() []jobs.Work { return cfg.Runner.Jobs.All() }),
		events: &eventLog{self: cfg.Self, log: cfg.Consensus, events: peers.NewJournal[api.Event](eventsMax)},
	}
}

// Answers are the calls of peers.
func (a *Admin) Answers() map[string]peers.Answer {
	answers := map[string]peers.Answer{
		"status": a.monitor.answerStatus, "sample": peers.Once(a.monitor.answerSample), "node": peers.Once(a.monitor.answerNode),
		"state": a.recovery.answerState, "drain": a.answerDrain, "end": a.answerEnd, "peek": a.follower.answerPeek, "logs": a.follower.answerLogs,
		"jobs/work": peers.Once(a.jobs.HandleWorkQuery), "digests": peers.Once(a.answerDigests), kindHealth: peers.Once(a.events.answerHealth),
		"quiesce": peers.Once(a.answerQuiesce), "forget": peers.Once(a.answerForget),
	}
	maps.Copy(answers, a.cfg.Letters.Answers())
	return answers
}

// Submit has a pipeline work on a document. When it returns, the voters have the job. The error is api.ErrBusy where the pipeline has no
// room. After another error the log may have the job all the same: submit the job again with the same ID.
func (a *Admin) Submit(ctx context.Context, j api.Submit) (api.Job, error) {
	return a.jobs.Submit(ctx, j)
}

// SubmitAll is Submit for many jobs, which keep their order. It returns a job or an error for each.
func (a *Admin) SubmitAll(ctx context.Context, all []api.Submit) ([]api.Job, []error) {
	return a.jobs.SubmitAll(ctx, all)
}

// ListJobs returns a page of jobs, the newest first. Its Next is the After of the next page. A Limit of 0 means 100.
func (a *Admin) ListJobs(ctx context.Context, pick api.PickJobs) (api.Jobs, error) {
	return a.jobs.List(ctx, pick)
}

// RetryAll retries the jobs of a pipeline that are in a state now, such as "failed". It returns how many, also with an error.
func (a *Admin) RetryAll(ctx context.Context, pipeline, state string) (int, error) {
	return a.jobs.RetryAll(ctx, pipeline, state)
}

// CancelAll cancels the jobs of a pipeline that are in a state now, such as "scheduled". It returns how many, also with an error.
func (a *Admin) CancelAll(ctx context.Context, pipeline, state string) (int, error) {
	return a.jobs.CancelAll(ctx, pipeline, state)
}

// Wait returns a job, named "ID" or "PIPELINE/ID", when it has ended. When ctx is done first, it returns the job as it is, and the cause.
func (a *Admin) Wait(ctx context.Context, name string) (api.Job, error) {
	return a.jobs.Wait(ctx, name)
}

// Retry has a pipeline work once more on a job that has ended, named "ID" or "PIPELINE/ID". It makes a scheduled job due now.
func (a *Admin) Retry(ctx context.Context, name string) (api.Job, error) {
	return a.jobs.Retry(ctx, name)
}

// Cancel ends a job, named "ID" or "PIPELINE/ID". What comes of the job later is dropped.
func (a *Admin) Cancel(ctx context.Context, name string) (api.Job, error) {
	return a.jobs.Cancel(ctx, name)
}

// CallBack posts jobs that have ended to the URLs that their submitters gave. It does so while this node leads, until ctx is done.
// After a change of the leader a job may be posted twice.
func (a *Admin) CallBack(ctx context.Context) error {
	return queue.NewCallbacks(a.cfg.Consensus, a.cfg.Log).Run(ctx)
}

// Status returns the status of the whole cluster. For a node that does not answer within a second it uses the last report.
func (a *Admin) Status(ctx context.Context) (api.Status, error) { return a.monitor.status(ctx) }

// Reports asks nodes for their reports at the same time, and returns those that came within a second.
func (a *Admin) Reports(ctx context.Context, ids []topology.NodeID) map[topology.NodeID]report.Node {
	return a.monitor.ask(ctx, ids, question{})
}

// Why has all nodes watch themselves for half a second, and says what limits a pipeline; "" = each pipeline.
func (a *Admin) Why(ctx context.Context, pipeline string) (api.Why, error) {
	return a.monitor.why(ctx, pipeline)
}

// Recover starts a new log on this node after the majority of the voters is lost for good. Without the name of the cluster it only
// lists the nodes that are left. It is refused while the voters can elect a leader.
func (a *Admin) Recover(ctx context.Context, ask api.Recover) (api.Recovery, error) {
	return a.recovery.run(ctx, ask)
}

// WatchEvents turns the changes since a State, and what the senders of this node find, into events until ctx is done.
func (a *Admin) WatchEvents(ctx context.Context, before *consensus.State) error {
	var group sync.WaitGroup
	defer group.Wait()
	group.Go(func() { a.announce(ctx) })    // ended by ctx
	group.Go(func() { a.logFailures(ctx) }) // likewise
	return a.events.watch(ctx, before)
}

// TokenOf returns the token that has a secret, also an expired one. The time that it takes does not depend on the secret.
func (a *Admin) TokenOf(secret string) (found api.Token, ok bool) { return a.tokens.find(secret) }
