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

	"weir/consensus/state"
)

const (
	// StagedSuffix follows the path of a store in the name of a backup that the node restores at its start.
	StagedSuffix = ".restore"
	// restoreTerms is how many terms a restored log skips, so that the voters of an empty log that it replaces cannot depose its leader.
	restoreTerms = 1000
)

// Errors of restoring.
var (
	// ErrNotEmpty says that a restore would replace a State that has something in it.
	ErrNotEmpty = errors.New("it has pipelines, tokens or processors already")
	// ErrCannotApply says that a newer program has made the State.
	ErrCannotApply = state.ErrCannotApply
)

// Backup returns what StreamBackup writes.
func (c *Consensus) Backup(ctx context.Context) (backup []byte, stale bool, err error) {
	var b bytes.Buffer
	write, stale := c.StreamBackup(ctx)
	err = write(&b)
	return b.Bytes(), stale, err
}

// StreamBackup returns a function that writes the lasting part of the leader's State. If no leader answers, it takes this node's, which
// may be stale.
func (c *Consensus) StreamBackup(ctx context.Context) (write func(io.Writer) error, stale bool) {
	s := c.State()
	if !c.IsLeader() {
		f, err := c.askLeader(ctx, s, askState)
		if stale = err != nil || f.State == nil; !stale {
			s = f.State
		}
	}
	return func(w io.Writer) error {
		encoded, err := state.Encode(s.Lasting())
		if err != nil {
			return err
		}
		return encoded.Stream(w)
	}, stale
}

// ReadBackup decodes what Backup has returned. The notes tell the user what does not simply go on after a restore.
func ReadBackup(backup []byte) (s *State, notes []string, err error) {
	return DecodeBackup(bytes.NewReader(backup))
}

// DecodeBackup is ReadBackup for a stream.
func DecodeBackup(backup io.Reader) (s *State, notes []string, err error) {
	if s, err = state.Decode(backup, nil); err != nil {
		return nil, nil, err
	}
	s, notes = state.Restored(s, 1+rand.Uint64N(math.MaxUint64))
	return s, notes, nil
}

// Restore begins a log with a State of ReadBackup, and returns when it has a leader. A node without a log does so as Init does, with the
// same error. A node with one replaces it as Recover does, or returns ErrNotEmpty.
func (c *Consensus) Restore(ctx context.Context, backup *State, others ...string) error {
	if c.restoring.Swap(true) {
		return ErrNotEmpty
	}
	defer c.restoring.Store(false)
	first, now := *backup, c.State()
	if first.LogID = now.LogID; now.LogID == 0 {
		defer c.making.Store(0)
		if err := c.awaitTurn(ctx, slices.Concat(c.seeds, others)); err != nil {
			return err
		}
		if err := c.uninitialised(); err != nil {
			return err
		}
		first.LogID = 1 + rand.Uint64N(math.MaxUint64)
	} else if !c.IsLeader() {
		f, err := c.askLeader(ctx, now, askState)
		if err == nil && f.State != nil {
			now = f.State
		} else if now.Empty() {
			return ErrNoLeader // Only the leader knows that it is empty.
		}
	}
	if !now.Empty() {
		return ErrNotEmpty
	}
	first.Index, first.Epoch, first.Term = max(first.Index, now.Index), max(first.Epoch, now.Epoch)+1, max(first.Term, now.Term)+restoreTerms
	first.Rotation = now.Rotation // It is about the secret of these nodes.
	return c.beginLog(ctx, &first)
}

// staged returns the backup that waits beside the store; nil: there is none.
func (s *Store) staged() (*State, error) {
	if s == nil {
		return nil, nil
	}
	var backup *State
	f, err := os.Open(s.path + StagedSuffix)
	if err == nil {
		defer f.Close()
		backup, _, err = DecodeBackup(f)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, &StoreError{Path: s.path + StagedSuffix, Err: err}
	}
	return backup, nil
}

// restoreStaged restores the backup that waits beside the store, and removes it.
func (c *Consensus) restoreStaged(ctx context.Context, staged *State) error {
	if staged == nil {
		return nil
	}
	err := c.Restore(ctx, staged)
	for errors.Is(err, ErrInitialised) || errors.Is(err, ErrNoLeader) { // The node joins a cluster, which may be empty.
		if _, err = c.Wait(ctx, c.State().Index); err == nil {
			err = c.Restore(ctx, staged)
		}
	}
	switch {
	case ctx.Err() != nil:
		return nil
	case errors.Is(err, ErrNotEmpty):
		c.log.Warn("the backup in the data dir is not restored, because the cluster has state already")
	case err != nil:
		return err
	default:
		c.log.Info("the cluster was restored from a backup", "pipelines", len(staged.Pipelines))
	}
	return os.Remove(c.store.path + StagedSuffix)
}
