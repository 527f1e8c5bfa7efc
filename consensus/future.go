package consensus

import (
	"reflect"

	"github.com/hashicorp/raft"
)

// resultOf waits for a future of raft, or until the voter has stopped.
//
// Raft never answers for an entry that is committed but not yet applied at its shutdown. Its futures have the field ShutdownCh for that,
// but it leaves the field unset, and does not export their type.
func (v *voter) resultOf(f raft.Future) error {
	if future := reflect.ValueOf(f); future.Kind() == reflect.Pointer {
		if field := future.Elem().FieldByName("ShutdownCh"); field.CanSet() {
			field.Set(reflect.ValueOf(v.stopped))
		}
	}
	return f.Error()
}
