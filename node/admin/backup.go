package admin

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/internal/base/glob"
	"weir/internal/base/wholefile"
	"weir/internal/proposal"
	"weir/node/api"
)

// restoreWait is how long a restore may take: it asks the seeds, writes up to 16 MiB, and waits for an election with one voter.
// consensus.StoreTime is added.
const restoreWait = 15 * time.Second

func (a *Admin) backupRoutes(t *api.Table) {
	type file struct{ api.Feed }
	api.AddBackup(t, a.checkBackup, a.backup)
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
		return api.Conflict.Errorf(proposal.NoCluster)
	}
	return nil
}

func (a *Admin) backup(ctx context.Context, w io.Writer) error {
	state, stale := a.cfg.Consensus.StreamBackup(ctx)
	return api.Backup{Cluster: a.cfg.cluster(), TakenMS: time.Now().UnixMilli(), Stale: stale}.Stream(w, state)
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
