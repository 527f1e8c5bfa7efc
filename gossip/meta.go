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

type meta struct {
	boot, logID    uint64
	voter, leaving bool
	disk           bool
	rules          int
	version        string
	zone, host     string
	roles, tags    []string
	apart          bool // The roles and tags travel apart from the meta.
}

func metaOf(m Member, leaving bool) meta {
	return meta{
		boot: m.Boot, logID: m.LogID, voter: m.Voter, leaving: leaving, disk: m.Disk,
		rules: m.Rules, version: m.Version, zone: m.Zone, host: m.Host, roles: m.Roles, tags: m.Tags,
	}
}

func (m meta) encode() ([]byte, error) {
	b := []byte{metaVersion, byte(m.rules << rulesShift)}
	if m.apart {
		b[0] = metaVersionApart
	}
	if m.voter {
		b[1] |= flagVoter
	}
	if m.leaving {
		b[1] |= flagLeaving
	}
	if m.disk {
		b[1] |= flagDisk
	}
	b = binary.BigEndian.AppendUint64(b, m.logID)
	b = binary.AppendUvarint(b, m.boot)
	b = varint.AppendText(b, m.program())
	b = appendTexts(appendTexts(b, m.roles), m.tags)
	if len(b) <= metaBytesMax {
		return b, nil
	}
	if m.apart {
		return nil, fmt.Errorf("a version of %d bytes does not fit into %d bytes of gossip", len(m.version), metaBytesMax)
	}
	if m.host != "" && m.zone == "" && len(b)-len(m.program())+len(m.version) <= metaBytesMax {
		m.host = "" // The host name alone must not make older nodes refuse a member. Its address still tells its machine.
		return m.encode()
	}
	m.apart = true
	m.roles = nil
	m.tags = nil
	return m.encode()
}

func (m meta) program() string {
	switch {
	case m.host != "":
		return m.version + " " + m.zone + " " + m.host
	case m.zone != "":
		return m.version + " " + m.zone
	}
	return m.version
}

func decodeMeta(b []byte) (meta, error) {
	if len(b) < 10 || len(b) > metaBytesMax {
		return meta{}, errMeta
	}
	if b[0] == 0 || b[0] > metaVersionApart {
		return meta{}, fmt.Errorf("it gossips in version %d, this node in version %d", b[0], metaVersionApart)
	}
	m := meta{voter: b[1]&flagVoter != 0, leaving: b[1]&flagLeaving != 0, disk: b[1]&flagDisk != 0, logID: binary.BigEndian.Uint64(b[2:])}
	m.rules = int(b[1] >> rulesShift)
	m.apart = b[0] == metaVersionApart
	r := varint.Reader{Rest: b[10:]}
	m.boot = r.Number()
	version, place, _ := strings.Cut(string(r.Text()), " ")
	m.version = version
	m.zone, m.host, _ = strings.Cut(place, " ")
	m.roles = readTexts(&r)
	if b[0] > 1 {
		m.tags = readTexts(&r)
	}
	if r.Short || len(r.Rest) > 0 {
		return meta{}, errMeta
	}
	return m, nil
}

func appendTexts(b []byte, list []string) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, text := range list {
		b = varint.AppendText(b, text)
	}
	return b
}

func readTexts(r *varint.Reader) (list []string) {
	for n := r.Number(); n > 0 && !r.Short; n-- {
		list = append(list, string(r.Text()))
	}
	return list
}
