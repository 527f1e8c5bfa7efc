package gossip

import (
	"fmt"

	"weir/internal/base/varint"
)

// A member whose roles and tags do not fit into its meta sends these lists whenever it exchanges all members with a node over a stream:
//
//	name | roles | tags
//
// A node that hears of such a member starts that exchange. Until it has the lists, Members leaves the member out.

// listsBytesMax is the greatest size of a member's lists. A pipeline of 1,000 roles with the longest names takes half of it.
const listsBytesMax = 256 << 10

// listsOf returns the lists that a member sends apart, or nil if its meta has them.
func listsOf(m Member) ([]byte, error) {
	b, err := meta{Member: m}.encode()
	if err != nil || b[0] != metaVersionApart {
		return nil, err
	}
	b = varint.AppendBytes(nil, nameOf(m.ID, m.Boot))
	b = appendTexts(appendTexts(b, m.Roles), m.Tags)
	if len(b) > listsBytesMax {
		return nil, fmt.Errorf("%d roles and %d tags need %d bytes of gossip, %d is the most: have fewer or shorten their names",
			len(m.Roles), len(m.Tags), len(b), listsBytesMax)
	}
	return b, nil
}

// LocalState returns the lists of this node.
func (d *delegate) LocalState(bool) []byte { return d.g.lists }

// MergeRemoteState takes the lists of a member. memberlist has reported that member before.
func (d *delegate) MergeRemoteState(b []byte, _ bool) {
	if len(b) > listsBytesMax {
		return
	}
	r := varint.Reader{Rest: b}
	name := string(r.Bytes())
	roles := readTexts(&r)
	tags := readTexts(&r)
	d.g.mu.Lock()
	defer d.g.mu.Unlock()
	m := d.g.members[idOf(name)]
	if r.Short || !m.unlisted || name != nameOf(m.ID, m.Boot) {
		return
	}
	m.setLists(roles, tags)
	d.g.members[m.ID] = m
	d.g.notifyLocked()
}

func (m *Member) setLists(roles, tags []string) {
	m.Roles = roles
	m.Tags = tags
	m.unlisted = false
}
