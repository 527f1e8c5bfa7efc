package supervisor

import (
	"fmt"
	"io"
	"os"
	"syscall"
)

// The file descriptors at which a node process inherits the two ends of the barrier's pipe.
const (
	barrierReadFD  = 5
	barrierWriteFD = 6
)

// DrainBarrier lets the node processes of `weir up` exit together. A node that has drained must keep running, because
// other nodes may still need it in order to drain. The barrier tells the nodes when all of them have drained.
//
// The barrier is a pipe that nobody writes to. The supervisor, which is the parent process of the nodes, closes its write
// end when it begins to shut them down. Each node closes its own when it has drained or dies. Once the last write end is
// closed, all readers see EOF.
type DrainBarrier struct{ read, write *os.File }

func newDrainBarrier() (DrainBarrier, error) {
	read, write, err := os.Pipe()
	if err != nil {
		return DrainBarrier{}, fmt.Errorf("make a pipe for the nodes: %w", err)
	}
	return DrainBarrier{read, write}, nil
}

// InheritBarrier returns the barrier in a node process that the supervisor has started. Call it once, before the node
// starts any program, so that programs do not inherit the descriptors.
func InheritBarrier() DrainBarrier {
	syscall.CloseOnExec(barrierReadFD)
	syscall.CloseOnExec(barrierWriteFD)
	return DrainBarrier{os.NewFile(barrierReadFD, "barrier"), os.NewFile(barrierWriteFD, "barrier")}
}

// Arrive signals that this node has drained. The returned channel is closed once the supervisor is shutting down, and
// all other nodes have drained too.
func (b DrainBarrier) Arrive() <-chan struct{} {
	b.write.Close()
	allDrained := make(chan struct{})
	go func() { // exits at the last arrival, or with the process
		if _, err := io.Copy(io.Discard, b.read); err == nil {
			close(allDrained)
		}
	}()
	return allDrained
}
