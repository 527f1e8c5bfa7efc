package consensus

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"math"
	"math/rand/v2"
	"os"
	"slices"

	"weir/consensus/internal/logstore"
	"weir/consensus/state"
)

const (
	// StagedSuffix marks a staged backup, which is a backup file that a node restores when it starts. The file's name is
	// that of the node's Raft log file (the Store) plus this suffix.
	StagedSuffix = ".restore"
	// restoreTermGap is the number of raft terms that a restored log skips. A restore can replace the log of a running
	// cluster that has no pipelines yet. That cluster's voters may still hold elections, and the gap keeps their terms below
	// that of the new leader, so that they cannot depose it.
	restoreTermGap = 1000
)

// Errors of a restore.
var (
	// ErrNotEmpty is returned if a restore would overwrite a State that has pipelines, access tokens or processors
	// (registered HTTP workers).
	ErrNotEmpty = errors.New("it already has pipelines, tokens or processors")
)

// Backup is like StreamBackup, but returns the backup as a byte slice.
func (c *Consensus) Backup(ctx context.Context) (backup []byte, stale bool, err error) {
	var b bytes.Buffer
	write, stale := c.StreamBackup(ctx)
	err = write(&b)
	return b.Bytes(), stale, err
}

// StreamBackup returns a function that writes a backup of the cluster. A backup is the part of the replicated State that
// does not depend on the current nodes, such as pipelines, their checkpoints, and access tokens.
//
// The State is fetched from the leader. If no leader responds, this node's own State is used and stale is true.
func (c *Consensus) StreamBackup(ctx context.Context) (write func(io.Writer) error, stale bool) {
	s, stale := c.LeaderState(ctx)
	return func(w io.Writer) error {
		encoded, err := state.Encode(s.BackupContent())
		if err != nil {
			return err
		}
		return encoded.Stream(w)
	}, stale
}

// LeaderState returns the leader's State, which has the newest checkpoints. If no leader responds, it returns this node's
// own, and stale is true.
func (c *Consensus) LeaderState(ctx context.Context) (s *state.State, stale bool) {
	s = c.State()
	if !c.IsLeader() {
		resp, err := c.queryLeader(ctx, s, queryState)
		if stale = err != nil || resp.State == nil; !stale {
			s = resp.State
		}
	}
	return s, stale
}

// ReadBackup decodes the output of Backup. The warnings tell the user about anything that will not simply resume
// after a restore.
func ReadBackup(backup []byte) (s *state.State, warnings []string, err error) {
	return DecodeBackup(bytes.NewReader(backup))
}

// DecodeBackup is like ReadBackup, but reads from a stream.
func DecodeBackup(backup io.Reader) (s *state.State, warnings []string, err error) {
	if s, err = state.Decode(backup, nil); err != nil {
		return nil, nil, err
	}
	// Sinks may have written records after the backup was taken, and would drop new records with the same IDs as duplicates.
	// The generation is part of those IDs, so add a random number to the generation of each partition.
	s, warnings = state.Restored(s, 1+rand.Uint64N(math.MaxUint64))
	return s, warnings, nil
}

// Restore starts a new log from a State returned by ReadBackup, and returns once that log has a leader.
//
// A node that has no log yet creates a new cluster. It first queries its seeds, the configured addresses of peers, and
// extraAddrs (host:port). If one of those nodes already belongs to a cluster, Restore returns ErrInitialised.
//
// A node that already has a log replaces it with one in which it is the only voter. The cluster must be empty for that:
// it must have no pipelines, access tokens or registered HTTP workers. Otherwise Restore returns ErrNotEmpty.
func (c *Consensus) Restore(ctx context.Context, backup *state.State, extraAddrs ...string) error {
	if c.restoring.Swap(true) {
		return ErrNotEmpty // A concurrent restore is about to fill the cluster.
	}
	defer c.restoring.Store(false)
	next, cur := *backup, c.State()
	if next.LogID = cur.LogID; cur.LogID == 0 { // A log ID of 0 means that this node has no log yet.
		// Nodes that try to create a cluster concurrently each advertise a random nonce, and the highest one wins.
		defer c.initNonce.Store(0)
		if err := c.winInitRace(ctx, slices.Concat(c.seeds, extraAddrs)); err != nil {
			return err
		}
		if err := c.checkNoCluster(); err != nil {
			return err
		}
		next.LogID = 1 + rand.Uint64N(math.MaxUint64)
	} else if !c.IsLeader() {
		resp, err := c.queryLeader(ctx, cur, queryState)
		if err == nil && resp.State != nil {
			cur = resp.State
		} else if cur.Empty() {
			return ErrNoLeader // Only the leader can confirm that the cluster is empty.
		}
	}
	if !cur.Empty() {
		return ErrNotEmpty
	}
	// The new log must supersede both the backup's and the current one, so its counters continue from the higher values.
	next.Index, next.Epoch, next.Term = max(next.Index, cur.Index), max(next.Epoch, cur.Epoch)+1, max(next.Term, cur.Term)+restoreTermGap
	// Keep the progress of any rotation of the cluster's secret. It concerns the current nodes, not those of the backup.
	next.Rotation = cur.Rotation
	return c.startNewLog(ctx, &next)
}

// loadStagedBackup reads the backup that was staged next to the store's file. It returns nil if there is none.
func loadStagedBackup(s *logstore.Store) (*state.State, error) {
	if s == nil {
		return nil, nil
	}
	var backup *state.State
	f, err := os.Open(s.Path() + StagedSuffix)
	if err == nil {
		defer f.Close()
		backup, _, err = DecodeBackup(f)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, &StoreError{Path: s.Path() + StagedSuffix, Err: err}
	}
	return backup, nil
}

// restoreStagedBackup restores the backup that was staged next to the store's file, if any, and then deletes it.
func (c *Consensus) restoreStagedBackup(ctx context.Context, backup *state.State) error {
	if backup == nil {
		return nil
	}
	err := c.Restore(ctx, backup)
	for errors.Is(err, ErrInitialised) || errors.Is(err, ErrNoLeader) { // The node is joining a cluster, which may be empty.
		// Wait for the next change of the State, and then try again.
		if _, err = c.Wait(ctx, c.State().Index); err == nil {
			err = c.Restore(ctx, backup)
		}
	}
	switch {
	case ctx.Err() != nil:
		return nil
	case errors.Is(err, ErrNotEmpty):
		c.log.Warn("the backup in the data directory is not restored, because the cluster already has state")
	case err != nil:
		return err
	default:
		c.log.Info("the cluster was restored from a backup", "pipelines", len(backup.Pipelines))
	}
	return os.Remove(c.store.Path() + StagedSuffix)
}
