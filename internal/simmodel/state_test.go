package simmodel

import (
	"reflect"
	"testing"

	"weir/internal/state"
	"weir/internal/state/shardhost"
	keyed "weir/internal/state/store"
	"weir/stream"
)

// A node finds the abilities of a sink by its methods, so one that state.StepSink lacks would silently not be simulated.
func TestStepSinkHasAllMethods(t *testing.T) {
	st := keyed.OpenInMemory()
	defer st.Close()
	_, sink, err := openPasser(st, shardhost.Shard{Role: "work", Kept: func() bool { return true }})
	if err != nil {
		t.Fatal(err)
	}
	defer sink.Close()
	watched := reflect.TypeFor[interface {
		stream.Sink
		state.StepSink
	}]()
	if real := reflect.TypeOf(sink); !real.Implements(watched) || real.NumMethod() != watched.NumMethod() {
		t.Errorf("%v has other methods than %v", real, watched)
	}
}
