package raftnode

import (
	"reflect"

	"github.com/hashicorp/raft"
)

// awaitFuture waits until a raft future completes or the voter has stopped, and returns the future's error.
//
// hashicorp/raft never completes the future of an entry that is committed but not yet applied when it shuts down. Its
// futures have a ShutdownCh field for this case, but the library leaves it unset and does not export their type. The
// field is therefore set by reflection.
func (v *Voter) awaitFuture(f raft.Future) error {
	if future := reflect.ValueOf(f); future.Kind() == reflect.Pointer {
		if field := future.Elem().FieldByName("ShutdownCh"); field.CanSet() {
			field.Set(reflect.ValueOf(v.stopped))
		}
	}
	return f.Error()
}
