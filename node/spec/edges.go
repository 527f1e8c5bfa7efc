package spec

// The section edges: which node gets a record, whether records may be dropped, and how they are compressed. Pure.

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"weir/topology"
)

// edgeSettings is one entry of the section edges.
type edgeSettings struct {
	key      topology.Key // the zero key: any node may get a record
	lossy    topology.Lossy
	compress topology.Compression // "" = the entry does not say
	routes   bool                 // it has by or lossy
}

// edges reads the section edges, whose keys are edges of the graph.
func (d *decoder) edges(n yamlNode, p *topology.Pipeline) error {
	graph, before := p.Index(), make(map[topology.Edge]edgeSettings)
	err := d.each(n, "edges", func(name string, at, v yamlNode) error {
		named, err := topology.Parse(name)
		if p := (*topology.ParseError)(nil); errors.As(err, &p) {
			return d.fail(at, "%q is no edge: %v", name, p.Err)
		}
		s, err := d.edge(name, at, v)
		if err != nil {
			return err
		}
		for _, e := range named.Edges {
			had := before[e]
			switch {
			case !graph.Has(e):
				return d.fail(at, "the graph has no edge %s", e)
			case s.routes && had.key != topology.Key{}:
				return d.fail(at, "the edge %s has a key already", e)
			case s.routes && had.lossy != "":
				return d.fail(at, "the edge %s is lossy already", e)
			case s.compress != "" && had.compress != "":
				return d.fail(at, "the edge %s has compress already", e)
			}
			before[e] = edgeSettings{key: cmp.Or(had.key, s.key), lossy: cmp.Or(had.lossy, s.lossy), compress: cmp.Or(had.compress, s.compress)}
			s.addTo(p, e)
		}
		return nil
	})
	sortEdges(p)
	return err
}

// addTo gives an edge the settings. Defaults are left out, so that a file which spells them out is the same pipeline.
func (s edgeSettings) addTo(p *topology.Pipeline, e topology.Edge) {
	if s.key != (topology.Key{}) {
		p.Keys = append(p.Keys, topology.EdgeKey{Edge: e, Key: s.key})
	}
	if s.lossy != "" {
		p.Lossy = append(p.Lossy, topology.EdgeLossy{Edge: e, Drops: s.lossy})
	}
	if s.compress != "" && s.compress != topology.CompressAuto {
		p.Compress = append(p.Compress, topology.EdgeCompress{Edge: e, With: s.compress})
	}
}

// sortEdges sorts the settings of the edges.
func sortEdges(p *topology.Pipeline) {
	slices.SortFunc(p.Keys, func(a, b topology.EdgeKey) int { return cmp.Compare(a.Edge.String(), b.Edge.String()) })
	slices.SortFunc(p.Lossy, func(a, b topology.EdgeLossy) int { return cmp.Compare(a.Edge.String(), b.Edge.String()) })
	slices.SortFunc(p.Compress, func(a, b topology.EdgeCompress) int { return cmp.Compare(a.Edge.String(), b.Edge.String()) })
}

// edge reads one entry.
func (d *decoder) edge(name string, at, n yamlNode) (s edgeSettings, err error) {
	var by string
	err = d.mapping(n, "the edge "+name, keys{
		"by":       oneOf(d, &by, "any", "record", "key"),
		"key":      into(&s.key, d.key),
		"lossy":    oneOf(d, &s.lossy, string(topology.LossyNewest), string(topology.LossyOldest)),
		"compress": into(&s.compress, d.compression),
	})
	switch keyAt := keysOf(n)["key"]; {
	case err != nil:
	case by == "key" && keyAt == nil:
		err = d.fail(at, "the edge %s has by: key and no key: write {by: key, key: field:2}, for example", name)
	case by != "key" && keyAt != nil:
		err = d.fail(keyAt, "the edge %s has a key, which goes with by: key", name)
	case by == "record":
		s.key.Kind = topology.KeyRecord
	}
	s.routes = by != "" || s.lossy != ""
	return s, err
}

// compressions are the values of compress.
var compressions = []string{
	string(topology.CompressAuto), string(topology.CompressOff), string(topology.CompressS2), string(topology.CompressZstd),
}

// compression reads the value of compress. A tool that follows YAML 1.1 reads off as false, and writes it back so.
func (d *decoder) compression(n yamlNode) (topology.Compression, error) {
	if text, _ := scalar(n); strings.EqualFold(text, "false") {
		return topology.CompressOff, nil
	}
	word, err := d.word(n, "compress", compressions)
	return topology.Compression(word), err
}

// key reads field:2 and the like, or {field: 2, sep: ','}.
func (d *decoder) key(n yamlNode) (topology.Key, error) {
	if !isMapping(n) {
		text, err := d.text(n, "key")
		if err != nil {
			return topology.Key{}, err
		}
		key, err := topology.ParseKey(text)
		if err != nil {
			return key, d.fail(n, "%v", err)
		}
		return key, nil
	}
	key := topology.Key{Kind: topology.KeyField}
	err := d.mapping(n, "key", keys{
		"field": d.count(&key.Field, topology.FieldMax),
		"sep": func(_, v yamlNode) error {
			text, ok := scalar(v)
			if !ok || text == "" || strings.Contains(text, "\n") {
				return d.fail(v, "sep must be the text between two fields, as in ','")
			}
			if key.Sep = text; text == `\t` { // in single quotes, YAML has no escapes
				key.Sep = "\t"
			}
			return nil
		},
	})
	if err == nil && key.Field == 0 {
		err = d.fail(n, "key has no field: write {field: 2, sep: ','}")
	}
	return key, err
}
