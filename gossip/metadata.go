package gossip

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"weir/internal/base/varint"
)

// The metadata that a member gossips about itself is encoded as follows:
//
//	format (1 byte) | flags (1 byte) | log ID (8 bytes) | boot number (uvarint) | info | roles | tags
//
// The log ID identifies the Raft log of the cluster that the member has joined. A string is its length as a uvarint,
// followed by its bytes. roles and tags are lists: a uvarint count, followed by the strings. info is the string
// "VERSION ZONE HOST", without trailing empty parts, where VERSION is the member's release of weir.
//
// Format 2 is the usual one. Format 1 lacks the tags, and is decoded only to reject its release. Format 3, the
// overflow format, is for a member whose roles and tags do not fit into maxMetaBytes. Both lists are then empty, and
// other nodes fetch them from the member directly.
const (
	metaFormat         = 2
	metaFormatOverflow = 3
	// maxMetaBytes is the maximum size of the encoded metadata. It equals memberlist.MetaMaxSize.
	maxMetaBytes = 512

	flagVoter   = 1 << 0
	flagLeaving = 1 << 1 // the member is leaving the cluster on purpose
	flagDisk    = 1 << 2 // the member has a data directory
	// capabilityShift is the position of Member.NewestCapability in the upper five bits of the flags.
	capabilityShift = 3
)

var errCorruptMeta = errors.New("its metadata is truncated or damaged")

// memberMeta is the metadata that a member gossips about itself. Only the fields of Member that appear in the format above
// are encoded.
type memberMeta struct {
	Member
	leaving bool
}

// encode encodes the metadata. If it exceeds maxMetaBytes, encode drops the roles and tags.
func (m memberMeta) encode() ([]byte, error) {
	b := []byte{metaFormat, byte(m.NewestCapability << capabilityShift)}
	if m.rolesPending { // Other nodes will have to fetch the roles and tags, because they did not fit.
		b[0] = metaFormatOverflow
	}
	if m.Voter {
		b[1] |= flagVoter
	}
	if m.leaving {
		b[1] |= flagLeaving
	}
	if m.Disk {
		b[1] |= flagDisk
	}
	b = binary.BigEndian.AppendUint64(b, m.LogID)
	b = binary.AppendUvarint(b, m.Boot)
	b = varint.AppendBytes(b, m.infoString())
	b = appendStrings(appendStrings(b, m.Roles), m.Tags)
	if len(b) <= maxMetaBytes {
		return b, nil
	}
	if m.rolesPending {
		return nil, fmt.Errorf("a version of %d bytes does not fit into %d bytes of gossip", len(m.Version), maxMetaBytes)
	}
	m.rolesPending = true
	m.Roles = nil
	m.Tags = nil
	return m.encode()
}

func (m memberMeta) infoString() string {
	switch {
	case m.Host != "":
		return m.Version + " " + m.Zone + " " + m.Host
	case m.Zone != "":
		return m.Version + " " + m.Zone
	}
	return m.Version
}

func decodeMeta(b []byte) (memberMeta, error) {
	if len(b) < 10 || len(b) > maxMetaBytes {
		return memberMeta{}, errCorruptMeta
	}
	if b[0] == 0 || b[0] > metaFormatOverflow {
		return memberMeta{}, fmt.Errorf("it gossips in version %d, this node in version %d", b[0], metaFormatOverflow)
	}
	m := memberMeta{leaving: b[1]&flagLeaving != 0}
	m.Member = Member{Voter: b[1]&flagVoter != 0, Disk: b[1]&flagDisk != 0, LogID: binary.BigEndian.Uint64(b[2:])}
	m.NewestCapability = Capability(b[1] >> capabilityShift)
	m.rolesPending = b[0] == metaFormatOverflow
	r := varint.Reader{Rest: b[10:]}
	m.Boot = r.Uvarint()
	version, location, _ := strings.Cut(string(r.Bytes()), " ")
	m.Version = version
	m.Zone, m.Host, _ = strings.Cut(location, " ")
	m.Roles = readStrings(&r)
	if b[0] > 1 {
		m.Tags = readStrings(&r)
	}
	if r.Short || len(r.Rest) > 0 { // Short means that the input was truncated. Rest holds any trailing bytes.
		return memberMeta{}, errCorruptMeta
	}
	return m, nil
}

func appendStrings(b []byte, list []string) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, s := range list {
		b = varint.AppendBytes(b, s)
	}
	return b
}

func readStrings(r *varint.Reader) (list []string) {
	for n := r.Uvarint(); n > 0 && !r.Short; n-- {
		list = append(list, string(r.Bytes()))
	}
	return list
}
