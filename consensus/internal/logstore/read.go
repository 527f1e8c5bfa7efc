package logstore

import (
	"errors"
	"fmt"
	"runtime/debug"

	"go.etcd.io/bbolt"

	"weir/consensus/state"
	"weir/internal/base/wait"
)

// ReadState returns the State with which the node of the store at path would start. Unlike Open, it writes nothing.
// The node must not be running.
func ReadState(path string) (_ *state.State, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true)) // A corrupt page number can point outside the mapped file.
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %v", ErrDamaged, r)
		}
		if _, isWrapped := errors.AsType[*StoreError](err); err != nil && !isWrapped {
			err = &StoreError{Path: path, Err: describeDiskError(path, err), Newer: errors.Is(err, errNewerFormat)}
		}
	}()
	if err := checkMetaPages(path); err != nil {
		return nil, err
	}
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: flockTimeout, ReadOnly: true, NoStatistics: true})
	if err != nil {
		return nil, err
	}
	defer db.Close()
	if err := db.View(checkVersion); err != nil {
		return nil, err
	}
	return (&Store{db: db, path: path, failed: make(chan struct{}), fileLock: wait.NewMutex()}).LoadState()
}
