package supervisor

import (
	"errors"
	"os"
	"syscall"
	"testing"
	"time"
)

func TestBarrierWaitsForAll(t *testing.T) {
	own, err := newDrainBarrier()
	if err != nil {
		t.Fatal(err)
	}
	defer own.read.Close()
	other, err := syscall.Dup(int(own.write.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	all := own.Arrive()
	select {
	case <-all:
		t.Fatal("the barrier is open before the other node has drained")
	case <-time.After(10 * time.Millisecond): // There is no event to wait for: the test checks that nothing happens.
	}
	if err := own.write.Close(); !errors.Is(err, os.ErrClosed) {
		t.Fatalf("this node still had its end: %v", err)
	}
	syscall.Close(other)
	<-all
}
