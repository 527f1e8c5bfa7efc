package admin

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/internal/base/atomicfile"
	"weir/internal/base/glob"
	"weir/internal/proposal"
	"weir/node/api"
	"weir/topology"
)

// restoreWait is how long a restore may take: it asks the seeds, writes up to 16 MiB, and waits for an election with one voter.
// consensus.StoreTime is added.
const restoreWait = 15 * time.Second

func (a *Admin) backupRoutes(t *api.Table) {
	type file struct{ api.Feed }
	api.AddBackup(t, a.checkBackup, a.backup)
	api.Add(t, api.RightAdmin, "GET /v1/cluster/backup/omissions", "List the state that a backup does not contain",
		func(ctx context.Context, _ *struct{}) (*api.Answer[[]string], error) {
			st, err := a.Status(ctx)
			return api.Reply(backupOmissions(a.cfg.Consensus.State(), st), err)
		})
	api.AddStream(t, api.RightAdmin, "POST /v1/cluster/restore", "Make a cluster from a backup",
		func(ctx context.Context, in *file, tell func(...api.Restored) error) error {
			r, err := a.restore(ctx, &in.Feed, func() { _ = tell() }) // ctx ends if the client has gone.
			if err != nil {
				return err
			}
			return tell(r)
		})
}

func (a *Admin) checkBackup() error {
	if a.cfg.Consensus.State().LogID == 0 {
		return api.Conflict.Errorf(proposal.NoClusterMessage)
	}
	return nil
}

func (a *Admin) backup(ctx context.Context, w io.Writer) error {
	state, stale := a.cfg.Consensus.StreamBackup(ctx)
	return api.Backup{Cluster: a.cfg.cluster(), TakenMS: time.Now().UnixMilli(), Stale: stale}.Stream(w, state)
}

// backupOmissions returns a sentence for each pipeline that has state outside the cluster's log. st supplies the dead letters.
func backupOmissions(s *consensus.State, st api.Status) []string {
	sentences := []string{}
	for _, p := range s.Pipelines {
		var missing []string
		for _, r := range p.Roles {
			if r.Kind == topology.KindWhole {
				missing = append(missing, fmt.Sprintf("the state of role %s%s", r.Name, stateKind(r)))
			}
			if remember := r.Settings["remember"]; remember != "" && remember != "false" {
				missing = append(missing, "the remembered answers of role "+r.Name)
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
		case p.Owner != "":
			sentences = append(sentences, fmt.Sprintf("pipeline %s: the backup does not contain it, since it belongs to a running command", p.Name))
		case len(missing) > 0:
			sentences = append(sentences, fmt.Sprintf("pipeline %s: the backup does not contain %s", p.Name, strings.Join(missing, ", ")))
		}
	}
	return sentences
}

// stateKind names the step of a role with state, in parentheses, or returns "".
func stateKind(r topology.Role) string {
	for _, step := range []string{"dedupe", "window", "aggregate"} {
		if r.Settings[step] != "" {
			return " (" + step + ")"
		}
	}
	return ""
}

// restore calls takesLong if the client might otherwise give up.
func (a *Admin) restore(ctx context.Context, file *api.Feed, takesLong func()) (r api.Restored, err error) {
	defer context.AfterFunc(ctx, file.Stop)()
	var s *consensus.State
	_, damaged := api.ScanBackup(file, "the request", func(state io.Reader) { s, r, err = open(state) })
	if err = cmp.Or(damaged, err); err != nil {
		return r, err
	}
	for _, m := range a.cfg.Gossip.Members() {
		if m.State == gossip.StateAlive && m.Rules < s.Rules {
			return r, api.Conflict.Errorf("node %s runs a release that lacks restore: upgrade all nodes first", m.ID)
		}
	}
	if consensus.StoreTime(s) > 0 && a.cfg.Consensus.State().Empty() {
		takesLong()
	}
	ctx, cancel := context.WithTimeout(ctx, restoreWait+consensus.StoreTime(s))
	defer cancel()
	switch err = a.cfg.Consensus.Restore(ctx, s, a.otherAddrs()...); {
	case errors.Is(err, consensus.ErrNotEmpty), errors.Is(err, consensus.ErrInitialised):
		return r, api.Conflict.Errorf("cluster %s is not changed: %v", a.cfg.cluster(), err)
	case errors.Is(err, consensus.ErrNoLeader):
		return r, a.proposer.Explain(err)
	case err == nil:
		a.cfg.Log.Info("the cluster was restored from a backup", "pipelines", r.Pipelines)
	}
	return r, err
}

// RestoreDir puts a backup into the data dir of a node that has not started yet. The node restores it at its start.
func RestoreDir(dir string, b api.Backup) (api.Restored, error) {
	_, r, err := open(bytes.NewReader(b.State))
	if err != nil {
		return r, err
	}
	const staged = "log" + consensus.StagedSuffix
	for _, pattern := range []string{"node.json", "log", staged, "*/node.json"} { // weir up has a directory for each node.
		if len(glob.FindIn(dir, pattern)) > 0 {
			return r, api.Conflict.Errorf("data dir %s is not changed: it has state already, so choose an empty directory", dir)
		}
	}
	if err = os.MkdirAll(dir, 0o700); err == nil {
		err = atomicfile.Write(filepath.Join(dir, staged), b.State)
	}
	if err != nil {
		return r, api.Errorf(http.StatusInternalServerError, 74, "%v", err)
	}
	return r, nil
}

// open returns the State with which the cluster of a backup begins, and what the user is told of it.
func open(state io.Reader) (*consensus.State, api.Restored, error) {
	s, notes, err := consensus.DecodeBackup(state)
	switch {
	case errors.Is(err, consensus.ErrCannotApply):
		return nil, api.Restored{}, api.BadData.Errorf("the backup was made by a newer weir: restore it with that one")
	case err != nil:
		return nil, api.Restored{}, api.BadData.Errorf("the backup cannot be read: %v", err)
	}
	return s, api.Restored{Pipelines: len(s.Pipelines), Tokens: len(s.Tokens), Notes: notes}, nil
}
