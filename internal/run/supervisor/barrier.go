package supervisor

import (
	"fmt"
	"io"
	"os"
	"syscall"
)

// The descriptors at which a node has the two ends of the barrier.
const (
	barrierReadFD  = 5
	barrierWriteFD = 6
)

// DrainBarrier tells the nodes of a run that none of them needs another any more. It is a pipe to which nobody writes. The supervisor closes
// its write end when the run stops, and a node does when it has drained or dies. After the last of these, all read the end of the file.
type DrainBarrier struct{ read, write *os.File }

func newBarrier() (DrainBarrier, error) {
	read, write, err := os.Pipe()
	if err != nil {
		return DrainBarrier{}, fmt.Errorf("make a pipe for the nodes: %w", err)
	}
	return DrainBarrier{read, write}, nil
}

// InheritBarrier returns the barrier of a process that Run has started. Call it once, before any program starts.
func InheritBarrier() DrainBarrier {
	syscall.CloseOnExec(barrierReadFD)
	syscall.CloseOnExec(barrierWriteFD)
	return DrainBarrier{os.NewFile(barrierReadFD, "barrier"), os.NewFile(barrierWriteFD, "barrier")}
}

// Arrive says that this node has drained. The channel is closed when the run stops and all its other nodes have drained too.
func (b DrainBarrier) Arrive() <-chan struct{} {
	b.write.Close()
	all := make(chan struct{})
	go func() { // ended by the last arrival, or with the process
		if _, err := io.Copy(io.Discard, b.read); err == nil {
			close(all)
		}
	}()
	return all
}
