package gossip

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"weir/internal/base/varint"
)

// Pure: encodes and decodes the meta of a member, which is what it gossips about itself.
//
//	version 1 | flags 1 | log id 8 | boot uvarint | program | roles | tags
//
// A text is its length as a uvarint and its bytes. Roles and tags are lists: the number of texts as a uvarint, and the texts.
// The program is "VERSION ZONE HOST", without the empty parts at its end. Older releases ignore this text, but refuse a new field.
// Version 1 has no tags. Version 3 has empty lists, since they would not fit: see lists.go.
const (
	metaVersion = 2
	// metaVersionApart is used only where it is needed, since older nodes refuse such a member.
	metaVersionApart = 3
	// metaBytesMax is the greatest size of a meta. memberlist refuses more (MetaMaxSize, memberlist net.go).
	metaBytesMax = 512

	flagVoter   = 1 << 0
	flagLeaving = 1 << 1
	flagDisk    = 1 << 2
	// rulesShift is where Member.Rules begins: it has the other five bits of the flags.
	rulesShift = 3
)

var errMeta = errors.New("what it says of itself is cut off or damaged")

// meta is what a member says of itself. It has no ID, Addr, State or Since.
type meta struct {
	Member
	leaving bool
}

func (m meta) encode() ([]byte, error) {
	b := []byte{metaVersion, byte(m.Rules << rulesShift)}
	if m.unlisted {
		b[0] = metaVersionApart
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
	b = varint.AppendBytes(b, m.program())
	b = appendTexts(appendTexts(b, m.Roles), m.Tags)
	if len(b) <= metaBytesMax {
		return b, nil
	}
	if m.unlisted {
		return nil, fmt.Errorf("a version of %d bytes does not fit into %d bytes of gossip", len(m.Version), metaBytesMax)
	}
	if m.Host != "" && m.Zone == "" && len(b)-len(m.program())+len(m.Version) <= metaBytesMax {
		m.Host = "" // The host name alone must not make older nodes refuse a member. Its address still tells its machine.
		return m.encode()
	}
	m.unlisted = true
	m.Roles = nil
	m.Tags = nil
	return m.encode()
}

func (m meta) program() string {
	switch {
	case m.Host != "":
		return m.Version + " " + m.Zone + " " + m.Host
	case m.Zone != "":
		return m.Version + " " + m.Zone
	}
	return m.Version
}

func decodeMeta(b []byte) (meta, error) {
	if len(b) < 10 || len(b) > metaBytesMax {
		return meta{}, errMeta
	}
	if b[0] == 0 || b[0] > metaVersionApart {
		return meta{}, fmt.Errorf("it gossips in version %d, this node in version %d", b[0], metaVersionApart)
	}
	m := meta{leaving: b[1]&flagLeaving != 0}
	m.Member = Member{Voter: b[1]&flagVoter != 0, Disk: b[1]&flagDisk != 0, LogID: binary.BigEndian.Uint64(b[2:])}
	m.Rules = int(b[1] >> rulesShift)
	m.unlisted = b[0] == metaVersionApart
	r := varint.Reader{Rest: b[10:]}
	m.Boot = r.Uvarint()
	version, place, _ := strings.Cut(string(r.Bytes()), " ")
	m.Version = version
	m.Zone, m.Host, _ = strings.Cut(place, " ")
	m.Roles = readTexts(&r)
	if b[0] > 1 {
		m.Tags = readTexts(&r)
	}
	if r.Short || len(r.Rest) > 0 {
		return meta{}, errMeta
	}
	return m, nil
}

func appendTexts(b []byte, list []string) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, text := range list {
		b = varint.AppendBytes(b, text)
	}
	return b
}

func readTexts(r *varint.Reader) (list []string) {
	for n := r.Uvarint(); n > 0 && !r.Short; n-- {
		list = append(list, string(r.Bytes()))
	}
	return list
}
