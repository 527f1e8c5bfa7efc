//go:build !linux || portable

package platform

import "errors"

// OpenWatcher reports which files are opened. Only Linux can tell, so no value of this type exists elsewhere.
type OpenWatcher struct{}

// NewOpenWatcher always fails.
func NewOpenWatcher() (*OpenWatcher, error) { return nil, errors.New("this system has no inotify") }

// Watch always fails.
func (*OpenWatcher) Watch(string) (id int, err error) { return 0, errors.ErrUnsupported }

// Wait always fails.
func (*OpenWatcher) Wait() error { return errors.ErrUnsupported }

// ReadEvents never calls its argument.
func (*OpenWatcher) ReadEvents(func(FileEvent)) error { return nil }

// Close does nothing.
func (*OpenWatcher) Close() {}
