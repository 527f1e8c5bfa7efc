package model

import (
	"reflect"
	"testing"

	"weir/internal/state"
	"weir/internal/state/host"
	keyed "weir/internal/state/store"
	"weir/stream"
)

// A node finds the abilities of a sink by its methods, so one that state.Step lacks would silently not be simulated.
func TestStepSinkHasAllMethods(t *testing.T) {
	st := keyed.Memory()
	defer st.Close()
	_, sink, err := openPasser(st, host.Shard{Role: "work", Kept: func() bool { return true }})
	if err != nil {
		t.Fatal(err)
	}
	defer sink.Close()
	watched := reflect.TypeFor[interface {
		stream.Sink
		state.Step
	}]()
	if real := reflect.TypeOf(sink); !real.Implements(watched) || real.NumMethod() != watched.NumMethod() {
		t.Errorf("%v has other methods than %v", real, watched)
	}
}
