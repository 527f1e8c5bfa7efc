package platform

import "errors"

// ErrEventsLost means that the kernel's queue has overflowed.
var ErrEventsLost = errors.New("files were opened faster than they could be recorded")

// A FileAction is what some process has done to a watched file.
type FileAction int

// The actions that an OpenWatcher reports.
const (
	Opened         FileAction = iota
	Modified                  // also created, or replaced by a rename
	ClosedReadOnly            // by the last user of a descriptor or a mapping
	ClosedWritable
	DirectoryAdded
	DirectoryOpened
)

// A FileEvent is an action on the entry Name of a watched directory. Name is "" if the watch is on the file itself.
type FileEvent struct {
	Watch  int
	Name   string
	Action FileAction
}
