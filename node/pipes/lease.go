package pipes

import "weir/internal/platform"

// slots is how many Leases all processes of a user have at once, and how many pipes Grow has enlarged for them. Together these hold
// 24 MiB, of the 64 MiB after which Linux gives each program of that user tiny pipes (pipe-user-pages-soft).
const slots = 8

// Lease is the right to enlarge the two pipes of a process. A nil Lease enlarges none, which is only slower.
type Lease struct{ release func() }

// Take returns a Lease, or nil if none is free. Release it when its process has ended.
func Take() *Lease {
	if release := platform.TakeSlot("weir-program-pipes", slots); release != nil {
		return &Lease{release}
	}
	return nil
}

// Grow makes the pipe f hold so many bytes, at most Size.
func (l *Lease) Grow(f any, size int) {
	if l != nil {
		GrowTo(f, size)
	}
}

// Release ends the Lease. Call it once.
func (l *Lease) Release() {
	if l != nil {
		l.release()
	}
}
