package inject

import (
	"errors"
	"net/http"
	"testing"

	"weir/node/api"
	"weir/stream"
)

func statusOf(err error) int {
	if rejection, ok := errors.AsType[*api.Error](err); ok {
		return rejection.Status
	}
	return 0
}

func TestPortsAreLimitedAndReused(t *testing.T) {
	reg := NewRegistry(Config{Self: "a"})
	reserve := func(role string) (*Injection, func(), error) {
		in := &Injection{Pipeline: "p", Role: role}
		release, err := reg.reservePort(in, func() {})
		return in, release, err
	}
	first, releaseFirst, _ := reserve("work")
	for i := 1; i < maxConcurrent; i++ {
		if _, _, err := reserve("work"); err != nil {
			t.Fatalf("injection %d: %v", i+1, err)
		}
	}
	if _, _, err := reserve("work"); statusOf(err) != http.StatusTooManyRequests {
		t.Errorf("beyond the limit: got %v, want status 429", err)
	}
	if _, _, err := reserve("other"); err != nil {
		t.Errorf("another role: got %v, want a port", err)
	}
	releaseFirst()
	next, _, err := reserve("work")
	if err != nil || next.Port != first.Port || next.ID.Source != first.ID.Source || next.ID.Gen == first.ID.Gen {
		t.Errorf("got port %q, ID %v, %v; want port %q and a new generation of %v", next.Port, next.ID, err, first.Port, first.ID)
	}
}

func TestNewInjectionAvoidsResumableSource(t *testing.T) {
	resumable := map[uint64]bool{stream.SourceID("p", "work", "a#put-1"): true}
	in := &Injection{Pipeline: "p", Role: "work", Resumable: &resumable}
	if _, err := NewRegistry(Config{Self: "a"}).reservePort(in, func() {}); err != nil || resumable[in.ID.Source] {
		t.Errorf("got source %x, %v; want one that is not in %v", in.ID.Source, err, resumable)
	}
}

func TestLeavingNodeStopsAndRejectsInjections(t *testing.T) {
	reg, isStopped := NewRegistry(Config{}), false
	if _, err := reg.reservePort(new(Injection), func() { isStopped = true }); err != nil {
		t.Fatal(err)
	}
	reg.StopReading()
	if _, err := reg.reservePort(new(Injection), nil); !isStopped || statusOf(err) != http.StatusServiceUnavailable {
		t.Errorf("got stopped %v, %v; want true, status 503", isStopped, err)
	}
}
