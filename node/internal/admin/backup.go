package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/node/api"
	"weir/node/internal/fullbackup"
	"weir/node/internal/proposal"
	"weir/topology"
)

// restoreTimeout bounds a restore, which checks that no other known node has a cluster, writes up to 16 MiB of state, and
// waits for a single-voter election. Job backlogs can be far larger, so the estimated time to write them to disk
// (consensus.StoreTime) is added.
const restoreTimeout = 15 * time.Second

// addBackupRoutes adds the routes that download a backup of the cluster's replicated state and restore a cluster from
// one.
func (a *Admin) addBackupRoutes(t *api.Table) {
	type restoreRequest struct{ api.Feed } // api.Feed is a streamed request body
	type omissionsRequest struct {
		Full bool `query:"full" doc:"for a full backup"`
	}
	api.AddBackup(t, a.checkBackup, a.writeBackup)
	api.Add(t, api.RightAdmin, "GET /v1/cluster/backup/omissions", "List the state that a backup does not contain",
		// api.Answer is a response body, and api.Reply builds one.
		func(ctx context.Context, in *omissionsRequest) (*api.Answer[[]string], error) {
			if in.Full {
				return api.Reply(a.fullBackupOmissions(), nil)
			}
			st, err := a.Status(ctx)
			return api.Reply(backupOmissions(a.cfg.Consensus.State(), st), err)
		})
	api.AddStream(t, api.RightAdmin, "POST /v1/cluster/restore", "Create a cluster from a backup",
		func(ctx context.Context, in *restoreRequest, send func(...api.Restored) error) error {
			// Calling send without values writes a keepalive. If that fails, the client has disconnected and ctx is cancelled.
			r, err := a.restoreBackup(ctx, &in.Feed, func() { _ = send() })
			if err != nil {
				return err
			}
			return send(r)
		})
}

// checkBackup returns an error if this node belongs to no cluster yet, and so has nothing to back up.
func (a *Admin) checkBackup() error {
	if a.cfg.Consensus.State().LogID == 0 { // the node has no Raft log
		return api.Conflict.Errorf(proposal.NoClusterMessage)
	}
	return nil
}

// writeBackup streams a backup of the leader's state to w. If no leader responds, it uses this node's state and marks
// the backup as stale.
func (a *Admin) writeBackup(ctx context.Context, w io.Writer) error {
	writeState, stale := a.cfg.Consensus.StreamBackup(ctx)
	return api.Backup{Cluster: a.cfg.ClusterName(), TakenMS: time.Now().UnixMilli(), Stale: stale}.Stream(w, writeState)
}

// backupOmissions returns one sentence for each pipeline that has state outside the Raft log, which a backup therefore
// does not contain. The dead letter counts come from st.
func backupOmissions(s *state.State, st api.Status) []string {
	sentences := []string{}
	for _, p := range s.Pipelines {
		var missing []string
		for _, r := range p.Roles {
			if r.Kind == topology.KindWhole { // whole-input roles and stateful steps
				missing = append(missing, fmt.Sprintf("the state of role %s%s", r.Name, statefulStepSuffix(r)))
			}
			// A role with the key "remember" has a response cache.
			if remember := r.Settings["remember"]; remember != "" && remember != "false" {
				missing = append(missing, "the stored responses of role "+r.Name)
			}
		}
		if i := slices.IndexFunc(st.Pipelines, func(o api.Pipeline) bool { return o.Name == p.Name }); i >= 0 {
			for _, d := range st.Pipelines[i].Dead {
				missing = append(missing, fmt.Sprintf("%s of role %s", api.Plural(d.Letters, "dead letter"), d.Role))
			}
		}
		if p.Bundle != "" {
			missing = append(missing, "its shipped files")
		}
		switch {
		case p.Removed:
		case p.Owner != "": // a CLI command owns the pipeline, which ends with that command
			sentences = append(sentences, commandOmission(p))
		case len(missing) > 0:
			sentences = append(sentences, fmt.Sprintf("pipeline %s: the backup does not contain %s: use --full",
				p.Name, strings.Join(missing, ", ")))
		}
	}
	return sentences
}

// fullBackupOmissions returns one sentence for each thing that even a full backup may lack.
func (a *Admin) fullBackupOmissions() []string {
	sentences := []string{}
	for _, p := range a.cfg.Consensus.State().Pipelines {
		if p.Owner != "" && !p.Removed {
			sentences = append(sentences, commandOmission(p))
		}
	}
	for _, id := range a.cfg.Letters.Absent("") {
		sentences = append(sentences, fmt.Sprintf("node %s is down, so the backup lacks its lists of files, and any dead letters that it has not announced", id))
	}
	return sentences
}

func commandOmission(p state.Pipeline) string {
	return fmt.Sprintf("pipeline %s: the backup does not contain it, since it belongs to a running command", p.Name)
}

// statefulStepSuffix returns the name of the role's stateful built-in step, as in " (dedupe)", or "" if it has none.
func statefulStepSuffix(r topology.Role) string {
	for _, step := range []string{"dedupe", "window", "aggregate"} {
		if r.Settings[step] != "" {
			return " (" + step + ")"
		}
	}
	return ""
}

// restoreBackup reads a backup from the request body and initializes an empty cluster from it. Before a slow restore it
// calls keepAlive, so that the client does not time out.
func (a *Admin) restoreBackup(ctx context.Context, body *api.Feed, keepAlive func()) (r api.Restored, err error) {
	defer context.AfterFunc(ctx, body.Stop)()
	var s *state.State
	_, scanErr := api.ScanBackup(body, "the request", func(state io.Reader) { s, r, err = fullbackup.ReadPlainState(state) })
	if err = cmp.Or(scanErr, err); err != nil {
		return r, err
	}
	// The restore is slow if the backup has large job backlogs to write. It can only proceed if the cluster is empty.
	if consensus.StoreTime(s) > 0 && a.cfg.Consensus.State().Empty() {
		keepAlive()
	}
	ctx, cancel := context.WithTimeout(ctx, restoreTimeout+consensus.StoreTime(s))
	defer cancel()
	switch err = a.cfg.Consensus.Restore(ctx, s, a.livePeerAddrs()...); {
	case errors.Is(err, consensus.ErrNotEmpty), errors.Is(err, consensus.ErrInitialised):
		return r, api.Conflict.Errorf("cluster %s is not changed: %v%s", a.cfg.ClusterName(), err,
			fullbackup.OldNodesHint(a.cfg.Consensus, a.cfg.Gossip.Members()))
	case errors.Is(err, consensus.ErrNoLeader):
		return r, a.proposer.Explain(err)
	case err == nil:
		a.cfg.Log.Info("the cluster was restored from a backup", "pipelines", r.Pipelines)
	}
	return r, err
}
