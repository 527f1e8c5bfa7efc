package pipefile

// This file parses the `edges:` section of a pipeline file, which configures which node receives a record, whether
// records may be dropped, and how they are compressed.

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/topology"
)

// edgeSettings is one entry of the `edges:` section.
type edgeSettings struct {
	key      topology.Key // routing key; if it is zero, any node may receive a record
	lossy    topology.Lossy
	compress topology.Compression // "" if the entry does not set it
	// by is the value of the key "by", or "" if the entry does not set it. "any" lets any node receive a record, "record"
	// chooses the node by the entire record, and "key" chooses it by the routing key.
	by string
}

var compressionType = configkey.OneOf(topology.CompressAuto, topology.CompressOff, topology.CompressS2, topology.CompressZstd)

// keySet declares the YAML keys of an entry. Bind ties each key to a field, and states what it means for a resumed run
// if the key was edited: either records get different IDs (ChangesRecordIDs), or no result changes (TuningOnly).
func (s *edgeSettings) keySet() configkey.Set {
	compression := configkey.NewType(configkey.AnyOf(compressionType.Schema, configkey.Schema{"const": false}), readCompression)
	return configkey.Set{
		"by":  configkey.OneOf("any", "record", "key").Bind(&s.by, configkey.ChangesRecordIDs, "Which node downstream gets a record (default: any)."),
		"key": connector.RecordKey(&s.key, configkey.ChangesRecordIDs),
		"lossy": configkey.OneOf(topology.LossyNewest, topology.LossyOldest).Bind(&s.lossy, configkey.ChangesRecordIDs,
			"Which record the edge drops instead of applying backpressure."),
		"compress": compression.Bind(&s.compress, configkey.TuningOnly, "How records are compressed between nodes (default: auto)."),
	}
}

// readEdges parses the `edges:` section into p. The name of each entry uses the graph syntax, such as "a -> b -> c", and
// may cover several edges.
func readEdges(d *configkey.Decoder, n configkey.Node, p *topology.Pipeline) error {
	graph, settingsSoFar := p.Index(), make(map[topology.Edge]edgeSettings)
	err := d.ForEachPair(n, "edges", func(name string, nameNode, value configkey.Node) error {
		subgraph, err := topology.Parse(name)
		if parseErr := (*topology.ParseError)(nil); errors.As(err, &parseErr) {
			return d.Errorf(nameNode, "%q is not an edge: %v", name, parseErr.Err)
		}
		s, err := readEdge(d, name, nameNode, value)
		if err != nil {
			return err
		}
		setsRouting := s.by != "" || s.lossy != ""
		for _, e := range subgraph.Edges {
			existing := settingsSoFar[e]
			switch {
			case !graph.Has(e):
				return d.Errorf(nameNode, "the graph has no edge %s", e)
			case setsRouting && existing.key != topology.Key{}:
				return d.Errorf(nameNode, "the edge %s already has a key", e)
			case setsRouting && existing.lossy != "":
				return d.Errorf(nameNode, "the edge %s is already lossy", e)
			case s.compress != "" && existing.compress != "":
				return d.Errorf(nameNode, "the edge %s already has compress", e)
			}
			settingsSoFar[e] = edgeSettings{key: cmp.Or(existing.key, s.key), lossy: cmp.Or(existing.lossy, s.lossy),
				compress: cmp.Or(existing.compress, s.compress)}
			s.addTo(p, e)
		}
		return nil
	})
	SortEdgeSettings(p)
	return err
}

// addTo applies the settings to the edge e of p. Default values are omitted, so that a file which spells them out
// yields the same pipeline.
func (s edgeSettings) addTo(p *topology.Pipeline, e topology.Edge) {
	if s.key != (topology.Key{}) {
		p.Keys = append(p.Keys, topology.EdgeKey{Edge: e, Key: s.key})
	}
	if s.lossy != "" {
		p.Lossy = append(p.Lossy, topology.EdgeLossy{Edge: e, DropPolicy: s.lossy})
	}
	if s.compress != "" && s.compress != topology.CompressAuto {
		p.Compress = append(p.Compress, topology.EdgeCompress{Edge: e, Compression: s.compress})
	}
}

// SortEdgeSettings sorts the per-edge settings of p into a canonical order.
func SortEdgeSettings(p *topology.Pipeline) {
	slices.SortFunc(p.Keys, func(a, b topology.EdgeKey) int { return cmp.Compare(a.Edge.String(), b.Edge.String()) })
	slices.SortFunc(p.Lossy, func(a, b topology.EdgeLossy) int { return cmp.Compare(a.Edge.String(), b.Edge.String()) })
	slices.SortFunc(p.Compress, func(a, b topology.EdgeCompress) int { return cmp.Compare(a.Edge.String(), b.Edge.String()) })
}

// readEdge parses one entry of the `edges:` section.
func readEdge(d *configkey.Decoder, name string, nameNode, n configkey.Node) (s edgeSettings, err error) {
	err = d.DecodeMapping(n, "the edge "+name, s.keySet())
	switch keyNode := configkey.KeyNodes(n)["key"]; {
	case err != nil:
	case s.by == "key" && keyNode == nil:
		err = d.Errorf(nameNode, "the edge %s has by: key and no key: write {by: key, key: field:2}, for example", name)
	case s.by != "key" && keyNode != nil:
		err = d.Errorf(keyNode, "the edge %s has a key, which is valid only with by: key", name)
	case s.by == "record":
		s.key.Kind = topology.KeyRecord
	}
	return s, err
}

// readCompression parses the value of the key "compress". It accepts "false" for "off", because a tool that follows
// YAML 1.1 reads "off" as a boolean and writes it back as "false".
func readCompression(d *configkey.Decoder, n configkey.Node, _ string) (topology.Compression, error) {
	if text, _ := configkey.Scalar(n); strings.EqualFold(text, "false") {
		return topology.CompressOff, nil
	}
	return compressionType.Read(d, n, "compress")
}
