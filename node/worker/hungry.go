package worker

import "weir/node/pipes"

// A record in a program's pipe cannot be taken back. So where a role has several nodes, the inlet asks whether more are of any use.

// Hungry reports whether another process could start now.
func (p *program) Hungry() bool { return len(p.slots) < cap(p.slots) }

// Hungry reports whether some process has read all its input, or none runs. One that works on a record at a time leaves the next unread.
func (s *resident) Hungry() bool {
	running := false
	for stdin := range s.inputs.Range {
		if pipes.Unread(stdin) == 0 {
			return true
		}
		running = true
	}
	return !running
}
