package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run"
	"weir/internal/run/session"
	"weir/node"
	"weir/node/api"
	"weir/topology"
)

// judge refuses a file with a tap or a sink that this node serves, and that cannot continue the cluster's pipeline.
func (cfg *startConfig) judge(f *pipefile.File, pipelines []topology.Pipeline) {
	p := plan.New(f, cfg.standing())
	for _, logged := range pipelines {
		for _, role := range cfg.Roles {
			name := strings.TrimPrefix(cfg.serves(f, role), logged.Name+"/")
			if _, inFile := f.Roles[name]; !inFile || logged.Name != f.Pipeline.Name {
				continue
			}
			if err := p.CheckLocalFileAtStart(logged, name); err != nil {
				cfg.refuse(fmt.Errorf("pipeline %s cannot go on: %w", logged.Name, err))
				return
			}
		}
	}
}

// goOn looks for a failure that the pipeline of --file had before this start of the node. If the node is the whole cluster, goOn applies
// the file once, so that the pipeline goes on. One node of several may start again for any reason, and with an old file: it only logs the
// command. The returned function ends the looking.
func (cfg *startConfig) goOn(ctx context.Context, n *node.Node, log *slog.Logger) (stop func()) {
	if isStream(cfg.File) {
		return func() {} // it cannot be read again
	}
	f, err := cfg.file()
	if err != nil {
		return func() {} // it has changed since the roles were made
	}
	ctx, cancel := context.WithTimeout(ctx, session.ResumeTimeout)
	var wg sync.WaitGroup
	wg.Go(func() { // ended by ctx
		for ; ctx.Err() == nil; time.Sleep(run.MaxPollInterval) {
			st, err := n.Status(ctx)
			p := pipelineOf(st, f.Pipeline.Name)
			switch {
			case err != nil || !st.Quorum || len(st.Nodes) == 1 && !session.CanStoreEdges(st, f):
			case p.State == "failed" && len(st.Nodes) == 1 && p.RecordsIn == 0 && p.GoesOn:
				r := session.NewRevision(f)
				r.Version = p.Version
				r.Pipeline.Basis = plan.EncodedFingerprint(f)
				switch change, err := n.Apply(ctx, r); {
				case change.NeedsFromStart && cfg.refuse != nil:
					cfg.refuse(errors.New(change.Refused))
				case err != nil:
					cfg.sayFailed(log, p, err)
				default:
					log.Info("the pipeline goes on where it had failed", "pipeline", p.Name, "reason", p.Reason)
				}
				return
			case p.State == "failed":
				cfg.sayFailed(log, p, nil)
				return
			case p.RecordsIn > 0 || len(st.Nodes) > 1 && p.State == "running":
				return
			}
		}
	})
	return func() { cancel(); wg.Wait() }
}

// sayFailed logs how a failed pipeline goes on. refused is why this node could not do that; nil: it has not tried.
func (cfg *startConfig) sayFailed(log *slog.Logger, p api.Pipeline, refused error) {
	command := "weir apply " + cfg.File
	for _, name := range slices.Sorted(maps.Keys(cfg.Set)) {
		command += " --set " + name + "=..." // a value may be a secret
	}
	args := []any{"pipeline", p.Name, "reason", p.Reason, "command", command}
	if refused != nil {
		args = append(args, "err", refused)
	}
	log.Warn("the pipeline has failed: mend the cause, and run the command", args...)
}
