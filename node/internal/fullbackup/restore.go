package fullbackup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/backupfile"
	"weir/internal/base/atomicfile"
	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/internal/failure/exitcode"
	"weir/internal/state/shardhost"
	"weir/internal/state/store"
	"weir/node/api"
)

// A restore loads everything onto one node, and then starts a Raft log that names this node as the owner of all shards.
// That is its commit point: an attempt that ends earlier leaves an empty cluster. The leader then moves the shards to
// the nodes that serve their roles, as it does for a draining node.

const (
	// unconfirmedFile holds the checksum of a backup from just before its commit point until the client has been told.
	// It lets the repetition of an interrupted restore succeed, although the cluster is no longer empty.
	unconfirmedFile = "restore.unconfirmed"
	// commitTimeout bounds the check that no other node has a cluster, and a single-voter election.
	commitTimeout = 15 * time.Second
	// bundlePinDuration protects restored shipped files from eviction until the node pins them for their pipeline.
	bundlePinDuration = 2 * time.Minute
)

// restoreUpload restores the backup in a request's body, which it first verifies and spools to the data directory.
func (s *Service) restoreUpload(ctx context.Context, body io.Reader, send func(...api.Restored) error) error {
	defer io.Copy(io.Discard, body) // A client that is still sending would see a broken connection instead of an error.
	if s.cfg.DataDir == "" {
		return api.Conflict.Errorf("node %s has no data directory: restore a full backup on a node with --data-dir", s.cfg.Self)
	}
	spool, err := os.CreateTemp(s.cfg.DataDir, ".restore-")
	if err != nil {
		return s.explain(err)
	}
	defer spool.Close()
	_ = os.Remove(spool.Name()) // The open file stays usable, and a crash leaves nothing behind.
	checksum, err := backupfile.Verify(io.TeeReader(body, spool))
	if err != nil {
		return s.explain(err)
	}
	_ = send() // a keepalive; if the client has disconnected, ctx is canceled
	return s.explain(s.restore(ctx, spool, checksum, func(r api.Restored) error { return cmp.Or(send(r), ctx.Err()) }))
}

// IsStaged reports whether "weir cluster restore --data-dir" has left a full backup in a data directory.
func IsStaged(dataDir string) bool {
	_, err := os.Stat(filepath.Join(dataDir, backupfile.StagedName))
	return dataDir != "" && err == nil
}

// RestoreStaged restores the backup in the node's data directory, if there is one, and then deletes it.
func (s *Service) RestoreStaged(ctx context.Context) error {
	if !IsStaged(s.cfg.DataDir) {
		return nil
	}
	f, err := os.Open(filepath.Join(s.cfg.DataDir, backupfile.StagedName))
	if err != nil {
		return s.explain(err)
	}
	defer f.Close()
	checksum, err := backupfile.Verify(f)
	if err != nil {
		return s.explain(err)
	}
	for {
		err := s.restore(ctx, f, checksum, func(api.Restored) error { return os.Remove(f.Name()) })
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, consensus.ErrInitialised), errors.Is(err, consensus.ErrNoLeader):
			_ = wait.Sleep(ctx, retryDelay) // The node is joining a cluster, which may be empty.
		case errors.Is(err, consensus.ErrNotEmpty):
			s.cfg.Log.Warn("the backup in the data directory is not restored, because the cluster already has state")
			return os.Remove(f.Name())
		default:
			return s.explain(err)
		}
	}
}

// explain gives the error of a restore its exit code.
func (s *Service) explain(err error) error {
	_, isFileErr := errors.AsType[*fs.PathError](err)
	switch {
	case errors.Is(err, backupfile.ErrDamaged), errors.Is(err, backupfile.ErrNewer):
		return api.BadData.Errorf("the file %v: nothing is changed", err)
	case errors.Is(err, consensus.ErrNotEmpty), errors.Is(err, consensus.ErrInitialised):
		return api.Conflict.Errorf("cluster %s is not changed: %v%s", s.cfg.ClusterName(), err, OldNodesHint(s.cfg.Consensus, s.cfg.Members()))
	case errors.Is(err, consensus.ErrNoLeader):
		return api.Unavailable.Errorf("%v: try again", err)
	case store.IsDiskFull(err):
		return api.Errorf(http.StatusInternalServerError, exitcode.Disk,
			"the disk of node %s is full (%v): free some space, and restore again", s.cfg.Self, err)
	case isFileErr:
		return api.Errorf(http.StatusInternalServerError, exitcode.Disk, "node %s: %v", s.cfg.Self, err)
	}
	return err
}

// OldNodesHint continues the message that a cluster is not empty. Without a quorum, its state may be that of the lost
// cluster, which new nodes take from any old one that still runs.
func OldNodesHint(c *consensus.Consensus, members []gossip.Member) string {
	var old []string
	for _, m := range members {
		if n, inRoster := c.State().Node(m.ID); inRoster && n.Boot == m.Boot && m.State == gossip.StateAlive {
			old = append(old, string(m.ID))
		}
	}
	const remedy = "start all nodes again with empty data directories"
	switch {
	case c.Quorum():
		return ""
	case len(old) == 0:
		return ", but no quorum: to replace it, " + remedy
	}
	return ", but no quorum: to replace it, stop its old nodes (" + connector.FormatNames(old) + "), and then " + remedy
}

// restore creates the cluster from a verified file, and then calls confirm.
func (s *Service) restore(ctx context.Context, f io.ReaderAt, checksum []byte, confirm func(api.Restored) error) error {
	if err := wait.Acquire(ctx, s.restoreSlot); err != nil {
		return err
	}
	defer func() { <-s.restoreSlot }()
	saved, summary, err := ReadState(f)
	if err != nil {
		return err
	}
	marker := filepath.Join(s.cfg.DataDir, unconfirmedFile)
	unconfirmed, _ := os.ReadFile(marker) // The file rarely exists.
	switch current := s.cfg.Consensus.State(); {
	case current.Empty():
		l := &loader{Service: s, saved: saved, born: max(saved.Index, current.Index), storeIDs: make(map[string]uint64)}
		err = s.failOnFullDisk(ctx, func(ctx context.Context) error {
			return l.run(ctx, f, func() error { return atomicfile.Write(marker, checksum) })
		})
	case !bytes.Equal(unconfirmed, checksum) || current.Began <= saved.Index:
		err = consensus.ErrNotEmpty
	default:
		summary.Notes = append(summary.Notes, "an interrupted command had already restored this backup, so nothing is changed")
	}
	if err == nil {
		err = confirm(summary)
	}
	if err != nil {
		return err
	}
	s.cfg.Log.Info("the cluster was restored from a backup", "pipelines", summary.Pipelines)
	return os.Remove(marker)
}

// failOnFullDisk returns the result of load, or an error as soon as the shard store finds its disk full. The store waits for
// space even after a cancellation, so load may return only when there is some, or when the node stops.
func (s *Service) failOnFullDisk(ctx context.Context, load func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- load(ctx) }()
	for {
		changed := s.cfg.Shards.Changed()
		if s.cfg.Shards.Trouble() == store.DiskFull {
			return fmt.Errorf("write to %s: %w", s.cfg.DataDir, syscall.ENOSPC)
		}
		select {
		case err := <-result:
			return err
		case <-changed:
		}
	}
}

// ReadState returns the replicated state in a verified file, and a summary for the user.
func ReadState(f io.ReaderAt) (saved *state.State, summary api.Restored, _ error) {
	var header api.Backup
	errDone := errors.New("done")
	err := backupfile.Read(io.NewSectionReader(f, 0, math.MaxInt64), func(_ backupfile.Section, r io.Reader) (err error) {
		var decodeErr error
		header, err = api.ScanBackup(r, "its state", func(r io.Reader) { saved, decodeErr = state.Decode(r, nil) })
		return cmp.Or(err, decodeErr, errDone)
	})
	switch {
	case errors.Is(err, state.ErrCannotApply):
		return nil, summary, backupfile.ErrNewer
	case err != errDone:
		return nil, summary, classifyReadError(cmp.Or(err, io.ErrUnexpectedEOF))
	}
	summary = api.Restored{Pipelines: len(saved.Pipelines), Tokens: len(saved.Tokens), TakenMS: header.TakenMS}
	_, summary.Notes = state.RestoredInFull(saved, 0, func(_ string, sh state.Shard) (state.Replica, uint64) { return sh.Owner, sh.CreatedIndex })
	return saved, summary, nil
}

// ReadPlainState decodes the state in a plain backup. It returns the initial State of the restored cluster and a summary for
// the user.
func ReadPlainState(current io.Reader) (*state.State, api.Restored, error) {
	s, warnings, err := consensus.DecodeBackup(current)
	switch {
	case errors.Is(err, state.ErrCannotApply):
		return nil, api.Restored{}, api.BadData.Errorf("the backup was made by a newer weir: restore it with that one")
	case err != nil:
		return nil, api.Restored{}, api.BadData.Errorf("the backup cannot be read: %v", err)
	}
	return s, api.Restored{Pipelines: len(s.Pipelines), Tokens: len(s.Tokens), Notes: warnings}, nil
}

// classifyReadError blames the backup for a failure to decode it, unless the disk has failed.
func classifyReadError(err error) error {
	if _, isFileErr := errors.AsType[*fs.PathError](err); isFileErr {
		return exitcode.Wrap(exitcode.Disk, err)
	}
	return fmt.Errorf("%w (%v)", backupfile.ErrDamaged, err)
}

// loader stores the sections of one backup on this node.
type loader struct {
	*Service
	saved *state.State
	// born replaces Shard.CreatedIndex, so that the restored stores do not get the names of stores that the cluster already has.
	born         uint64
	shards       *shardhost.Import
	storeIDs     map[string]uint64 // by shardName
	unpins       []func()          // one for each bundle
	hasNodeFiles bool
}

func (l *loader) run(ctx context.Context, f io.ReaderAt, beforeCommit func() error) error {
	var peerAddrs []string
	for _, m := range l.liveMembers() {
		if m.ID != l.cfg.Self {
			peerAddrs = append(peerAddrs, m.Addr)
		}
	}
	l.shards = l.cfg.Shards.BeginImport()
	defer l.shards.End()
	if ctx.Err() != nil { // Another restore may have succeeded while this one waited for the disk.
		return ctx.Err()
	}
	if err := os.RemoveAll(filepath.Join(l.cfg.DataDir, restoredDirName)); err != nil {
		return err
	}
	err := backupfile.Read(io.NewSectionReader(f, 0, math.MaxInt64), func(s backupfile.Section, r io.Reader) error {
		return cmp.Or(l.loadSection(ctx, s, r), ctx.Err())
	})
	for _, unpin := range l.unpins {
		time.AfterFunc(bundlePinDuration, unpin)
	}
	// The offset gives the records of each tap new IDs, because sinks may have seen the old ones after the backup.
	next, _ := state.RestoredInFull(l.saved, 1+rand.Uint64N(math.MaxUint64), func(pipeline string, sh state.Shard) (state.Replica, uint64) {
		id := l.storeIDs[shardName(pipeline, sh)]
		if id == 0 && err == nil {
			err = api.BadData.Errorf("the backup lacks %s", describeShard(pipeline, sh))
		}
		return state.Replica{Node: l.cfg.Self, Store: id}, l.born
	})
	if err == nil {
		err = l.shards.Commit(ctx)
	}
	if err == nil {
		err = cmp.Or(beforeCommit(), ctx.Err())
	}
	if err != nil {
		return err
	}
	if l.hasNodeFiles {
		next.RestoredOn, next.RestoredUpTo = l.cfg.Self, l.born
	}
	// The import must last until this node's state lists the shards, even if the client disconnects.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), commitTimeout+consensus.StoreTime(next))
	defer cancel()
	return l.cfg.Consensus.Restore(ctx, next, peerAddrs...)
}

func (l *loader) loadSection(ctx context.Context, s backupfile.Section, r io.Reader) error {
	switch s.Kind {
	case backupfile.KindState:
		return nil
	case backupfile.KindDeadLetters:
		return importLetters(l.cfg.DeadStore, r)
	case backupfile.KindDeadFile:
		return importLetterFile(l.cfg.DeadStore, s.Name, r)
	case backupfile.KindNodeFile:
		l.hasNodeFiles = true
		return l.storeFile(restoredDirName, s.Name, r)
	case backupfile.KindBundle:
		_, unpin, err := l.cfg.Bundles.Import(ctx, r)
		if err == nil {
			l.unpins = append(l.unpins, unpin)
		}
		return err
	case backupfile.KindShard:
		for _, p := range l.saved.Sharded() {
			for _, sh := range p.Shards {
				if shardName(p.Name, sh) == s.Name {
					return l.loadShard(ctx, p.Name, sh, r)
				}
			}
		}
	}
	return api.BadData.Errorf("the backup has an unknown section %.40q named %.200q", s.Kind, s.Name)
}

func (l *loader) loadShard(ctx context.Context, pipeline string, sh state.Shard, r io.Reader) error {
	sh.CreatedIndex = l.born
	local, err := l.shards.Add(pipeline, sh)
	if err != nil {
		return err
	}
	l.storeIDs[shardName(pipeline, sh)] = local.ID()
	for buf := new(bytes.Buffer); ctx.Err() == nil; {
		data, err := backupfile.ReadFrame(r, buf, store.MaxBatchBytes+chunkBytes)
		if err == io.EOF {
			return nil
		}
		batch, parseErr := store.ParseBatch(data)
		if err := cmp.Or(err, parseErr); err != nil {
			return classifyReadError(fmt.Errorf("%s: %w", describeShard(pipeline, sh), err))
		}
		if err := local.WriteStaging(ctx, batch); err != nil {
			return err
		}
	}
	return ctx.Err()
}
