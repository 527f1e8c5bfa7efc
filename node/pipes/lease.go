package pipes

import "weir/internal/platform"

// leasesMax is how many leases all processes of a user have at once. Their pipes hold 24 MiB, of the 64 MiB after which Linux gives
// each program of that user tiny pipes (pipe-user-pages-soft).
const leasesMax = 12

// Lease is the right to enlarge two pipes. A nil Lease enlarges none, which is only slower.
type Lease struct{ release func() }

// Take returns a Lease, or nil if the user's processes have all. Release it when its pipes are closed.
func Take() *Lease {
	if release := platform.TakeSlot("weir-pipes", leasesMax); release != nil {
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
