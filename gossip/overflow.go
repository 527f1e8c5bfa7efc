package gossip

import (
	"fmt"

	"weir/internal/base/varint"
)

// The memberlist library limits a member's metadata to 512 bytes. A member whose lists of roles and tags do not fit
// leaves them out of its metadata. It sends them instead with each push/pull exchange, memberlist's full synchronization
// of two nodes, in this form:
//
//	name | roles | tags
//
// A node that learns of such a member starts a push/pull exchange with it. Until the lists have arrived, the member is
// marked rolesPending, and the method Members does not return it.

// maxOverflowBytes is the maximum size of a member's encoded lists. A pipeline of 1,000 roles with names of the maximum
// length needs half of it.
const maxOverflowBytes = 256 << 10

// encodeOverflowLists encodes the roles and tags of m for a push/pull exchange. It returns nil if they fit into the
// metadata.
func encodeOverflowLists(m Member) ([]byte, error) {
	b, err := memberMeta{Member: m}.encode()
	// The first byte of the metadata is its format, which shows whether the lists had to be left out.
	if err != nil || b[0] != metaFormatOverflow {
		return nil, err
	}
	b = varint.AppendBytes(nil, memberlistName(m.ID, m.Boot))
	b = appendStrings(appendStrings(b, m.Roles), m.Tags)
	if len(b) > maxOverflowBytes {
		return nil, fmt.Errorf("%d roles and %d tags need %d bytes of gossip; the limit is %d: have fewer or shorten their names",
			len(m.Roles), len(m.Tags), len(b), maxOverflowBytes)
	}
	return b, nil
}

// LocalState returns this node's encoded roles and tags if they overflow its metadata, and otherwise nil. memberlist
// calls it for each push/pull exchange.
func (d *memberlistDelegate) LocalState(bool) []byte { return d.g.oversizedRolesAndTags }

// MergeRemoteState stores the roles and tags that the peer has sent in a push/pull exchange. memberlist calls it only
// after it has notified this node of that peer, so the peer is already in the map of members.
func (d *memberlistDelegate) MergeRemoteState(b []byte, _ bool) {
	if len(b) > maxOverflowBytes {
		return
	}
	r := varint.Reader{Rest: b}
	name := string(r.Bytes())
	roles := readStrings(&r)
	tags := readStrings(&r)
	d.g.mu.Lock()
	defer d.g.mu.Unlock()
	m := d.g.members[nodeIDFromName(name)]
	// Ignore truncated input (r.Short), and lists that are not needed or that come from another incarnation.
	if r.Short || !m.rolesPending || name != memberlistName(m.ID, m.Boot) {
		return
	}
	m.setRolesAndTags(roles, tags)
	d.g.members[m.ID] = m
	d.g.notifyLocked()
}

func (m *Member) setRolesAndTags(roles, tags []string) {
	m.Roles = roles
	m.Tags = tags
	m.rolesPending = false
}
