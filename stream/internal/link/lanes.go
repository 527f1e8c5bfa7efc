package link

// All keys that hash to one slot go to the same node, but they should not have to wait for each other there. Each slot
// is therefore divided into lanes 1 to 63 by further bits of the key's hash. A record with a single key occupies one
// lane, and waits only for earlier records in that lane. Any other record, such as a block of lines, may contain any key
// of its slot. It has the lane number 0, which means that it occupies all lanes.

// LaneSet is a bit set of the lanes of one slot.
type LaneSet uint64

// LaneMask returns the lanes that a record with the given lane number occupies.
func LaneMask(lane uint8) LaneSet {
	if lane == 0 {
		return ^LaneSet(0)
	}
	return 1 << lane
}
