package topology

import (
	"cmp"
	"slices"
)

// Compression says how the links of an edge compress its records. "" is CompressAuto.
type Compression string

// The kinds of compression.
const (
	CompressAuto Compression = "auto" // what pays at the link's present speed
	CompressOff  Compression = "off"
	CompressS2   Compression = "s2"
	CompressZstd Compression = "zstd"
)

// EdgeCompress is an edge whose compression is not CompressAuto.
type EdgeCompress struct {
	Edge
	With Compression `json:"with"`
}

// CompressOf returns the compression of an edge, and "" for CompressAuto.
func (p Pipeline) CompressOf(e Edge) Compression {
	i := slices.IndexFunc(p.Compress, func(c EdgeCompress) bool { return c.Edge == e })
	if i < 0 {
		return ""
	}
	return p.Compress[i].With
}

// CompressInto returns the compression of a role's input where it travels by no edge of the file, as a replayed dead letter does. It may
// have come by any edge to the role, so CompressOff on one of them wins.
func (p Pipeline) CompressInto(role string) (with Compression) {
	for _, c := range p.Compress {
		if c.To == role && c.With == CompressOff {
			return CompressOff
		} else if c.To == role {
			with = cmp.Or(with, c.With)
		}
	}
	return with
}

// checkCompress checks that each compression is known, and is the only one of an edge of the graph.
func (p Pipeline) checkCompress(ps *Problems, x *Index) {
	seen := make(map[Edge]bool)
	for _, c := range p.Compress {
		switch {
		case !x.Has(c.Edge):
			ps.add(c.From, "the graph has no edge %s, which has compress", c.Edge)
		case seen[c.Edge]:
			ps.add(c.From, "the edge %s has compress twice", c.Edge)
		case c.With != CompressOff && c.With != CompressS2 && c.With != CompressZstd:
			ps.add(c.From, "the edge %s has compress %q: it can be off, s2 or zstd, and an edge that is not listed has auto", c.Edge, c.With)
		}
		seen[c.Edge] = true
	}
}
