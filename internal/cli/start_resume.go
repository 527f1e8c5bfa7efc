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

	"weir/internal/base/wait"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/internal/run"
	"weir/internal/run/session"
	"weir/node"
	"weir/node/api"
	"weir/topology"
)

// stopIfFileIncompatible compares f, the pipeline file that "weir start" was given with --file, with the pipelines in the
// cluster's Raft log. It stops the node if f changes a tap or sink of this node in such a way that the pipeline could not
// continue.
func (cfg *startConfig) stopIfFileIncompatible(f *pipefile.File, pipelines []topology.Pipeline) {
	for _, current := range pipelines {
		p := plan.New(withDefaultsOf(current, f), cfg.longRunningMode())
		for _, role := range cfg.Roles {
			// The qualified name has the form PIPELINE/ROLE. Remove the prefix to get the name that the file uses.
			name := strings.TrimPrefix(cfg.qualifiedRoleName(f, role), current.Name+"/")
			if _, inFile := f.Roles[name]; !inFile || current.Name != f.Pipeline.Name {
				continue
			}
			if err := rerun.CheckLocalFileAtStart(p, current, name); err != nil {
				cfg.stopForIncompatibleFile(fmt.Errorf("pipeline %s cannot resume: %w", current.Name, err))
				return
			}
		}
	}
}

// withDefaultsOf returns f without the defaults that a cluster's pipeline takes only at its next apply.
func withDefaultsOf(logged topology.Pipeline, f *pipefile.File) *pipefile.File {
	former, err := f.WithoutDefaults(rerun.DefaultsToWithhold(f, logged.PlanFingerprint))
	if err != nil { // The role reports that when it starts.
		return f
	}
	return former
}

// resumeFailedPipeline handles a pipeline that had already failed before this node was restarted. It polls the status
// in the background until the pipeline of --file is seen to be running or failed, or session.ResumeTimeout has passed.
//
// If this node is the entire cluster, it applies the file once, which resumes the pipeline. In a larger cluster a node
// may restart for any reason and with an outdated file, so it only logs the command that the operator should run.
//
// The returned function stops the polling and waits for it.
func (cfg *startConfig) resumeFailedPipeline(ctx context.Context, n *node.Node, log *slog.Logger) (stop func()) {
	if isReadOnce(cfg.File) {
		return func() {} // The file is a pipe or stdin, and was consumed when the node started.
	}
	f, err := cfg.loadPipelineFile()
	if err != nil {
		return func() {} // The file loaded when the node started, so it must have been edited or removed since.
	}
	ctx, cancel := context.WithTimeout(ctx, session.ResumeTimeout)
	var wg sync.WaitGroup
	wg.Go(func() { // exits when ctx is done
		for ; ctx.Err() == nil; time.Sleep(run.MaxPollInterval) {
			st, err := n.Status(ctx)
			p := findPipeline(st, f.Pipeline.Name)
			switch {
			// Poll again if there is no status or quorum yet. A single node also waits until the cluster's feature version supports
			// the settings on the edges of f, such as compression, because it cannot apply f until then. That takes a moment after
			// an upgrade.
			case err != nil || !st.Quorum || len(st.Nodes) == 1 && !session.SupportsEdgeSettings(st, f):
			// The pipeline has failed although this process has read no record, so the failure predates the restart.
			case p.State == "failed" && len(st.Nodes) == 1 && p.RecordsIn == 0 && p.Resumes:
				// A revision is a request to apply the file, as `weir apply` does. Version makes it fail if the pipeline
				// has changed in the meantime.
				rev := session.NewRevision(f)
				rev.Version = p.Version
				rev.Pipeline.PlanFingerprint = rerun.EncodedFingerprint(f)
				switch change, err := n.Apply(ctx, rev); {
				// The file was edited in such a way that the pipeline would have to start over, so the revision was rejected.
				case change.NeedsFromStart && cfg.stopForIncompatibleFile != nil:
					cfg.stopForIncompatibleFile(errors.New(change.Refused)) // Refused is the reason for the rejection.
				case err != nil:
					cfg.logResumeCommand(log, p, err)
				default:
					log.Info("resuming the pipeline where it failed", "pipeline", p.Name, "reason", p.Reason)
				}
				return
			case p.State == "failed":
				cfg.logResumeCommand(log, p, nil)
				return
			case p.RecordsIn > 0 || len(st.Nodes) > 1 && p.State == "running":
				return
			}
		}
	})
	return func() { cancel(); wg.Wait() }
}

// reportFileDifferences logs in the background how the file of a restarted node differs from the cluster's pipeline, as
// `weir plan` would show it. The returned function stops that and waits for it.
func (cfg *startConfig) reportFileDifferences(ctx context.Context, n *node.Node, log *slog.Logger) (stop func()) {
	if isReadOnce(cfg.File) {
		return func() {}
	}
	f, err := cfg.loadPipelineFile()
	if err != nil {
		return func() {}
	}
	rev := session.NewRevision(f)
	rev.Pipeline.PlanFingerprint = rerun.EncodedFingerprint(f)
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { // exits when ctx is done
		// The first polls are quick, so that the warning comes before the results that lack the edit.
		for delay := time.Millisecond; wait.Sleep(ctx, delay) == nil; delay = min(2*delay, run.MaxPollInterval) {
			st, err := n.Status(ctx)
			// A failed pipeline is left to resumeFailedPipeline, which may apply the file.
			if err != nil || !st.Quorum || findPipeline(st, f.Pipeline.Name).State == "failed" {
				continue
			}
			if change, err := n.Plan(ctx, rev); err == nil && change.Version > 0 {
				if differences := listDifferences(change); len(differences) > 0 {
					command := cfg.applyCommand()
					if change.NeedsFromStart {
						command += " --from-start"
					}
					log.Warn("this node's file differs from the cluster's pipeline: to change the pipeline, run the command",
						"pipeline", f.Pipeline.Name, "differences", strings.Join(differences, "; "), "command", command)
				}
			}
			return
		}
	})
	return func() { cancel(); wg.Wait() }
}

// listDifferences returns what a plan says about the edits in its file.
func listDifferences(change api.Plan) []string {
	if change.Refused != "" {
		return slices.Concat(change.Changes, []string{change.Refused})
	}
	return slices.Concat(change.Changes, change.Notes)
}

// applyCommand returns the command that applies this node's file.
func (cfg *startConfig) applyCommand() string {
	command := "weir apply " + cfg.File
	for _, name := range slices.Sorted(maps.Keys(cfg.Set)) {
		command += " --set " + name + "=..." // The value may be a secret.
	}
	return command
}

// logResumeCommand logs that the pipeline has failed, with the command that resumes it. applyErr is the reason why this
// node could not resume it, or nil if the node has not tried.
func (cfg *startConfig) logResumeCommand(log *slog.Logger, p api.Pipeline, applyErr error) {
	args := []any{"pipeline", p.Name, "reason", p.Reason, "command", cfg.applyCommand()}
	if applyErr != nil {
		args = append(args, "err", applyErr)
	}
	log.Warn("the pipeline has failed: fix the cause, and run the command", args...)
}
