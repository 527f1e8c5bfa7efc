package logstore

// Large read histories would make up most of each stored State, and be copied whenever the store is opened. So they are in a
// delta.File beside it, and a State has the ID of their version. That version is durable before the State is stored.

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"syscall"

	"weir/consensus/state"
	"weir/internal/base/delta"
	"weir/internal/base/platform"
	"weir/internal/formatversion"
)

func historiesKey(key []byte) []byte { return slices.Concat(key, []byte(" histories")) }

func (s *Store) historiesPath() string { return s.path + ".histories" }

// detachesHistories reports whether the histories of a State are stored apart. Older releases reject its feature version.
func detachesHistories(s *state.State) bool {
	return s.FeatureVersion >= formatversion.HistoryPatches && s.HasLargeHistories()
}

// detachHistories stores the histories of a State, and returns the rest of it and their ID, as a uvarint. The caller holds
// fileLock until it has stored both.
func (s *Store) detachHistories(complete *state.State) (rest *state.State, encodedID []byte, _ error) {
	var committed []uint64
	for _, key := range [][]byte{keySnapshot, keyState} {
		value, err := s.read(bucketNode, historiesKey(key))
		if err != nil && err != errNotFound {
			return nil, nil, err
		}
		id, _ := binary.Uvarint(value)
		committed = append(committed, id)
	}
	rest, lists := complete.CopyWithClaimLists()
	err := s.withWatchdog("write the read histories", func() error {
		id, err := delta.Store(s.historiesPath(), lists.DetachHistories(), !s.noSync, committed...)
		if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || platform.IsOutOfDescriptors(err) {
			rest = complete // The store's own file is open, and has reserved space.
			return nil
		}
		encodedID = binary.AppendUvarint(nil, id)
		return err
	})
	return rest, encodedID, err
}

// attachHistories is the inverse of detachHistories.
func (s *Store) attachHistories(rest *state.State, encodedID []byte) (*state.State, error) {
	if len(encodedID) == 0 {
		return rest, nil
	}
	id, _ := binary.Uvarint(encodedID)
	complete, lists := rest.CopyWithClaimLists()
	histories, err := delta.ReadVersion(s.historiesPath(), id)
	if err == nil {
		err = lists.AttachHistories(histories)
	} else if errors.Is(err, delta.ErrNoVersion) {
		err = fmt.Errorf("%w: %v", ErrDamaged, delta.ErrNoVersion)
	}
	if err != nil {
		return nil, &StoreError{Path: s.historiesPath(), Err: describeDiskError(s.historiesPath(), err)}
	}
	return complete, nil
}
