package spec

// The section edges: which node gets a record, and whether records may be dropped. Pure.

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"weir/topology"
)

// edges reads the section edges, whose keys are edges of the graph.
func (d *decoder) edges(n yamlNode, p *topology.Pipeline) error {
	graph, keyed, lossies := p.Index(), make(map[topology.Edge]bool), make(map[topology.Edge]bool)
	err := d.each(n, "edges", func(name string, at, v yamlNode) error {
		named, err := topology.Parse(name)
		if p := (*topology.ParseError)(nil); errors.As(err, &p) {
			return d.fail(at, "%q is no edge: %v", name, p.Err)
		}
		key, lossy, err := d.edge(name, at, v)
		if err != nil {
			return err
		}
		for _, e := range named.Edges {
			if !graph.Has(e) {
				return d.fail(at, "the graph has no edge %s", e)
			}
			if keyed[e] {
				return d.fail(at, "the edge %s has a key already", e)
			}
			if lossies[e] {
				return d.fail(at, "the edge %s is lossy already", e)
			}
			keyed[e], lossies[e] = key != (topology.Key{}), lossy != ""
			if keyed[e] {
				p.Keys = append(p.Keys, topology.EdgeKey{Edge: e, Key: key})
			}
			if lossies[e] {
				p.Lossy = append(p.Lossy, topology.EdgeLossy{Edge: e, Drops: lossy})
			}
		}
		return nil
	})
	sortEdges(p)
	return err
}

// sortEdges sorts the keyed and the lossy edges.
func sortEdges(p *topology.Pipeline) {
	slices.SortFunc(p.Keys, func(a, b topology.EdgeKey) int { return cmp.Compare(a.Edge.String(), b.Edge.String()) })
	slices.SortFunc(p.Lossy, func(a, b topology.EdgeLossy) int { return cmp.Compare(a.Edge.String(), b.Edge.String()) })
}

// edge reads which node gets a record of an edge, the zero key for any, and which record the edge drops.
func (d *decoder) edge(name string, at, n yamlNode) (key topology.Key, lossy topology.Lossy, err error) {
	var by string
	err = d.mapping(n, "the edge "+name, keys{
		"by":    oneOf(d, &by, "any", "record", "key"),
		"key":   into(&key, d.key),
		"lossy": oneOf(d, &lossy, string(topology.LossyNewest), string(topology.LossyOldest)),
	}, "compress")
	switch keyAt := keysOf(n)["key"]; {
	case err != nil:
	case by == "key" && keyAt == nil:
		err = d.fail(at, "the edge %s has by: key and no key: write {by: key, key: field:2}, for example", name)
	case by != "key" && keyAt != nil:
		err = d.fail(keyAt, "the edge %s has a key, which goes with by: key", name)
	case by == "record":
		key.Kind = topology.KeyRecord
	}
	return key, lossy, err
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
