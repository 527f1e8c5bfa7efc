package topology

import (
	"cmp"
	"slices"
)

// Compression selects how records are compressed on the links (node-to-node streams) of an edge. The empty string
// is equivalent to CompressAuto.
type Compression string

// The compression modes.
const (
	CompressAuto Compression = "auto" // compress if it saves time at the link's current speed
	CompressOff  Compression = "off"
	CompressS2   Compression = "s2" // S2 is a faster extension of Snappy
	CompressZstd Compression = "zstd"
)

// EdgeCompress sets the compression of one edge. Pipeline.Compress has one for each edge whose mode is not CompressAuto.
type EdgeCompress struct {
	Edge
	Compression Compression `json:"with"` // the compression mode
}

// CompressOf returns the compression mode of an edge, or "" for CompressAuto.
func (p Pipeline) CompressOf(e Edge) Compression {
	i := slices.IndexFunc(p.Compress, func(c EdgeCompress) bool { return c.Edge == e })
	if i < 0 {
		return ""
	}
	return p.Compress[i].Compression
}

// CompressInto returns the compression mode for records that are sent to a role directly, and not over an edge, such
// as replayed dead letters. A result of "" means CompressAuto.
//
// Users turn compression off where compressed lengths could reveal a secret. Such a record may originally have arrived
// over any inbound edge, so if one of them has CompressOff, that applies. Otherwise the first configured mode does.
func (p Pipeline) CompressInto(role string) (mode Compression) {
	for _, c := range p.Compress {
		if c.To == role && c.Compression == CompressOff {
			return CompressOff
		} else if c.To == role {
			mode = cmp.Or(mode, c.Compression)
		}
	}
	return mode
}

// validateCompression checks that each compression setting names a known mode and an edge of the graph, and that no
// edge has two settings.
func (p Pipeline) validateCompression(problems *Problems, index *Index) {
	seen := make(map[Edge]bool)
	for _, c := range p.Compress {
		switch {
		case !index.Has(c.Edge):
			problems.add(c.From, "the graph has no edge %s, which has compress", c.Edge)
		case seen[c.Edge]:
			problems.add(c.From, "the edge %s has compress twice", c.Edge)
		case c.Compression != CompressOff && c.Compression != CompressS2 && c.Compression != CompressZstd:
			problems.add(c.From, "the edge %s has compress %q: it must be off, s2 or zstd, and an edge that is not listed has auto", c.Edge, c.Compression)
		}
		seen[c.Edge] = true
	}
}
