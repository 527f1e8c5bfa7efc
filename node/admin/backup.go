package admin

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/internal/base/glob"
	"weir/internal/base/wholefile"
	"weir/node/api"
	"weir/node/internal/proposal"
)

// restoreWait is how long a restore may take: it asks the seeds, writes up to 16 MiB, and waits for an election with one voter.
const restoreWait = 15 * time.Second

func (a *Admin) backupRoutes(t *api.Table) {
	type file struct{ api.Feed }
	api.Add(t, api.RightAdmin, "GET /v1/cluster/backup", "Copy the state of the cluster", handler(a.backup))
	api.AddStream(t, api.RightAdmin, "POST /v1/cluster/restore", "Make a cluster from a backup",
		func(ctx context.Context, in *file, tell func(...api.Restored) error) error {
			r, err := a.restore(ctx, &in.Feed)
			if err != nil {
				return err
			}
			return tell(r)
		})
}

func (a *Admin) backup(ctx context.Context, _ struct{}) (api.Backup, error) {
	if a.cfg.Consensus.State().LogID == 0 {
		return api.Backup{}, api.Conflict.Errorf(proposal.NoCluster)
	}
	data, stale, err := a.cfg.Consensus.Backup(ctx)
	return api.Backup{Cluster: a.cfg.cluster(), TakenMS: time.Now().UnixMilli(), Stale: stale, State: data}.Sealed(), err
}

func (a *Admin) restore(ctx context.Context, file *api.Feed) (api.Restored, error) {
	defer context.AfterFunc(ctx, file.Stop)()
	b, err := api.ReadBackup(file, "the request")
	if err != nil {
		return api.Restored{}, err
	}
	s, r, err := open(b)
	if err != nil {
		return r, err
	}
	for _, m := range a.cfg.Gossip.Members() {
		if m.State == gossip.StateAlive && m.Rules < s.Rules {
			return r, api.Conflict.Errorf("node %s runs a release that lacks restore: upgrade all nodes first", m.ID)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, restoreWait)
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
	_, r, err := open(b)
	if err != nil {
		return r, err
	}
	const staged = "log" + consensus.StagedSuffix
	for _, pattern := range []string{"node.json", "log", staged, "*/node.json"} { // weir up has a directory for each node.
		if len(glob.In(dir, pattern)) > 0 {
			return r, api.Conflict.Errorf("data dir %s is not changed: it has state already, so choose an empty directory", dir)
		}
	}
	if err = os.MkdirAll(dir, 0o700); err == nil {
		err = wholefile.Write(filepath.Join(dir, staged), b.State)
	}
	if err != nil {
		return r, api.Errorf(http.StatusInternalServerError, 74, "%v", err)
	}
	return r, nil
}

// open returns the State with which the cluster of a backup begins, and what the user is told of it.
func open(b api.Backup) (*consensus.State, api.Restored, error) {
	s, notes, err := consensus.ReadBackup(b.State)
	switch {
	case errors.Is(err, consensus.ErrCannotApply):
		return nil, api.Restored{}, api.BadData.Errorf("the backup was made by a newer weir: restore it with that one")
	case err != nil:
		return nil, api.Restored{}, api.BadData.Errorf("the backup cannot be read: %v", err)
	}
	return s, api.Restored{Pipelines: len(s.Pipelines), Tokens: len(s.Tokens), Notes: notes}, nil
}
