package simmodel

import (
	"reflect"
	"testing"

	"weir/internal/state"
	"weir/internal/state/shardhost"
	keyed "weir/internal/state/store"
	"weir/stream"
)

// A node discovers the capabilities of a sink from its methods. The simulation wraps the sink of a stateful step in
// state.StepSink, so a method that this interface lacks would silently not be simulated.
func TestStepSinkHasAllMethods(t *testing.T) {
	st := keyed.OpenInMemory()
	defer st.Close()
	_, sink, err := openPassThroughShard(st, shardhost.Shard{Role: "work", Kept: func() bool { return true }})
	if err != nil {
		t.Fatal(err)
	}
	defer sink.Close()
	wrapper := reflect.TypeFor[interface {
		stream.Sink
		state.StepSink
	}]()
	if real := reflect.TypeOf(sink); !real.Implements(wrapper) || real.NumMethod() != wrapper.NumMethod() {
		t.Errorf("%v has other methods than %v", real, wrapper)
	}
}
