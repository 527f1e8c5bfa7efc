package cachestore

// This file implements responsecache.Redoer. The command stores the redo beside the store before it starts any node. Nodes read
// that file, or ask the node that can, as they do for the lists of imports.

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"weir/internal/base/atomicfile"
	"weir/internal/failure/exitcode"
	"weir/internal/responsecache"
	"weir/internal/state/store"
)

const (
	redoFileName = "redo.json"
	// redoMatchFileName exists once a filter of the redo has matched.
	redoMatchFileName = "redo.matched"
	// redoKey is the key of a message that asks for the redo. With a value, the message also reports a match.
	redoKey = "\xffredo"
)

// SetRedo makes redo, which may be empty, that of the store in dir. No node may have the store open.
func SetRedo(dir string, redo responsecache.Redo) error {
	old, err := loadRedo(dir)
	if err == nil && old.SinceMS == redo.SinceMS {
		return nil
	}
	text, _ := json.Marshal(redo) // cannot fail for these types
	if err = errors.Join(os.MkdirAll(dir, 0o700), os.RemoveAll(filepath.Join(dir, redoMatchFileName))); err == nil {
		err = atomicfile.Replace(filepath.Join(dir, redoFileName), text, true)
	}
	if err != nil {
		return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
	}
	return nil
}

// HasRedoMatch reports whether a filter of the redo in dir has matched an input.
func HasRedoMatch(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, redoMatchFileName))
	return err == nil
}

func loadRedo(dir string) (redo responsecache.Redo, _ error) {
	text, err := os.ReadFile(filepath.Join(dir, redoFileName))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return redo, nil
	} else if err == nil {
		err = json.Unmarshal(text, &redo)
	}
	return redo, err
}

// asksForRedo reports whether m is a message with redoKey.
func (m *message) asksForRedo() bool { return m.op == opFindChunks && string(m.key) == redoKey }

// localRedo returns the redo in this node's directory, after it has recorded a match if there is one.
func (s *Service) localRedo(hasMatch bool) (responsecache.Redo, error) {
	if hasMatch {
		if err := errors.Join(os.WriteFile(filepath.Join(s.cfg.Dir, redoMatchFileName), nil, 0o600), atomicfile.SyncDir(s.cfg.Dir)); err != nil {
			return responsecache.Redo{}, err
		}
	}
	return loadRedo(s.cfg.Dir)
}

// serveRedo handles the request of a node on another machine.
func (s *Service) serveRedo(r request) error {
	if !s.cfg.OfRun {
		return errMalformedMessage
	}
	redo, err := s.localRedo(len(r.value) > 0)
	if err == nil {
		text, _ := json.Marshal(redo) // cannot fail for these types
		r.reply(text, true)
	}
	return err
}

// exchangeRedo is localRedo on the node that has the store. match is empty unless a filter has matched.
func (c *roleCache) exchangeRedo(ctx context.Context, match []byte) (redo responsecache.Redo, _ error) {
	switch {
	case c.isLongRunning:
		return redo, nil
	case c.service.cfg.OfRun:
		return c.service.localRedo(len(match) > 0)
	}
	reply, err := c.service.sendWithRetry(ctx, c.route, message{op: opFindChunks, key: []byte(redoKey), value: match})
	if err == nil && reply.op == opFound {
		err = json.Unmarshal(reply.value, &redo)
	}
	return redo, err
}

// PendingRedo implements responsecache.Redoer.
func (c *roleCache) PendingRedo(ctx context.Context) (responsecache.Redo, error) {
	return c.exchangeRedo(ctx, nil)
}

// ReportRedoMatch implements responsecache.Redoer.
func (c *roleCache) ReportRedoMatch(ctx context.Context) error {
	_, err := c.exchangeRedo(ctx, []byte{1})
	return err
}

// DeleteOlder implements responsecache.Redoer.
func (c *roleCache) DeleteOlder(ctx context.Context, key responsecache.Key, sinceMS int64) error {
	since := make([]byte, digestBytes) // A shorter value is malformed.
	binary.BigEndian.PutUint64(since, uint64(sinceMS))
	_, err := c.service.sendWithRetry(ctx, c.route, message{op: opDeleteRole, key: slices.Concat(c.fingerprint.Digest[:], key[:]), value: since})
	return err
}

// deleteOlderResponse carries out the request of DeleteOlder.
func deleteOlderResponse(s store.Store, b *store.Batch, m message) error {
	value, found, err := s.Get(prefixResponses.key(m.key))
	if storedMS, _ := binary.Uvarint(value); found && storedMS < binary.BigEndian.Uint64(m.value) {
		b.Delete(prefixResponses.key(m.key))
	}
	return err
}
