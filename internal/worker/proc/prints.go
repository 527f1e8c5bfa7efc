package proc

import (
	"os"
	"sync"
)

// LogPrints gives the process a pipe as descriptor 3, for ordinary prints, since its stdout carries the protocol. They go to
// log, and otherwise count as stderr. Call it before Run.
func (c *Conn) LogPrints(log *OutputLog) {
	c.Stderr.prints = new(Tail)
	c.Stderr.prints.Prepare(log, c.Stderr.addLine)
}

// openPrints connects the pipe of LogPrints, if there is one. The caller must call finish once the process has exited, or
// has failed to start.
func (c *Conn) openPrints() (finish func(), err error) {
	tail := c.Stderr.prints
	if tail == nil {
		return func() {}, nil
	}
	r, w, err := os.Pipe()
	if err != nil {
		return nil, c.program.startError(err)
	}
	c.ExtraFiles = []*os.File{w}
	if err := tail.attach(r); err != nil {
		r.Close()
		w.Close()
		return nil, c.program.startError(err)
	}
	var reader sync.WaitGroup
	reader.Go(func() { _, _ = tail.ReadFrom(r) }) // ends when r is closed
	return func() {
		tail.ReadPending() // A descendant may hold the pipe open, so there may be no end of file to wait for.
		r.Close()
		w.Close()
		reader.Wait()
		tail.Flush()
	}, nil
}
