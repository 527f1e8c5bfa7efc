package store

import (
	"errors"
	"sync"
	"time"
)

// DiskStatus is the status of a disk: why it accepts no writes. The zero value means that the disk is healthy.
type DiskStatus string

// The unhealthy states of a disk. DiskFull and DiskHung clear when the disk recovers.
const (
	DiskFull DiskStatus = "full"
	DiskHung DiskStatus = "hung"
	// DiskFailed is permanent. diskMonitor never reports it: the node derives it from the errors that the store returns.
	DiskFailed DiskStatus = "failed"
)

// diskHangTimeout is how long a file system call may take before the disk counts as hung. weir's sinks apply the same
// limit to their writes.
const diskHangTimeout = 10 * time.Second

var errDiskHung = errors.New("the disk does not respond")

// diskMonitor derives the disk's status from the file system calls that are currently blocked. The node uses the
// status to hand its shards to other nodes while its disk is full or hung.
type diskMonitor struct {
	onChange func(DiskStatus) // called with mu held, so that changes are reported in order

	mu                 sync.Mutex
	callsAwaitingSpace int   // calls that are waiting for free space
	hungCalls          int   // calls that have taken longer than diskHangTimeout
	lastFullErr        error // the error of the last write that found the disk full
}

// trackCall starts timing a file system call, and returns a function to call when it has finished. If that takes longer
// than diskHangTimeout, the call counts as hung until it finishes.
func (m *diskMonitor) trackCall() (done func()) {
	timer := time.AfterFunc(diskHangTimeout, func() { m.updateAndNotify(func() { m.hungCalls++ }) })
	return func() {
		if !timer.Stop() {
			m.updateAndNotify(func() { m.hungCalls-- })
		}
	}
}

// trackFullDisk counts a write that has failed with err as waiting for free space, until done is called.
func (m *diskMonitor) trackFullDisk(err error) (done func()) {
	m.updateAndNotify(func() {
		m.callsAwaitingSpace++
		m.lastFullErr = err
	})
	return func() { m.updateAndNotify(func() { m.callsAwaitingSpace-- }) }
}

// stallError returns why calls are blocked, or nil if none is.
func (m *diskMonitor) stallError() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch m.statusLocked() {
	case DiskFull:
		return m.lastFullErr
	case DiskHung:
		return errDiskHung
	}
	return nil
}

// updateAndNotify calls update with m.mu held, and calls onChange if the status has changed.
func (m *diskMonitor) updateAndNotify(update func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	before := m.statusLocked()
	update()
	after := m.statusLocked()
	if after != before && m.onChange != nil {
		m.onChange(after)
	}
}

// statusLocked returns the current status. A full disk takes precedence over a hung one.
func (m *diskMonitor) statusLocked() DiskStatus {
	switch {
	case m.callsAwaitingSpace > 0:
		return DiskFull
	case m.hungCalls > 0:
		return DiskHung
	}
	return ""
}
