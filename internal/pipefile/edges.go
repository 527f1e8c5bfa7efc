package pipefile

// The section edges: which node gets a record, whether records may be dropped, and how they are compressed. Pure.

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/topology"
)

// edgeSettings is one entry of the section edges.
type edgeSettings struct {
	key      topology.Key // the zero key: any node may get a record
	lossy    topology.Lossy
	compress topology.Compression // "" = the entry does not say
	by       string
}

var compressions = configkey.OneOf(topology.CompressAuto, topology.CompressOff, topology.CompressS2, topology.CompressZstd)

func (s *edgeSettings) keys() configkey.Set {
	compression := configkey.NewType(configkey.AnyOf(compressions.Schema, configkey.Schema{"const": false}), readCompression)
	return configkey.Set{
		"by":       configkey.OneOf("any", "record", "key").Bind(&s.by, configkey.ChangesRecordIDs, "Which node downstream gets a record (default: any)."),
		"key":      connector.RecordKey(&s.key, configkey.ChangesRecordIDs),
		"lossy":    configkey.OneOf(topology.LossyNewest, topology.LossyOldest).Bind(&s.lossy, configkey.ChangesRecordIDs, "Which record the edge drops instead of applying backpressure."),
		"compress": compression.Bind(&s.compress, configkey.TuningOnly, "How records are compressed between nodes (default: auto)."),
	}
}

// readEdges reads the section edges, whose keys are edges of the graph.
func readEdges(d *configkey.Decoder, n configkey.Node, p *topology.Pipeline) error {
	graph, before := p.Index(), make(map[topology.Edge]edgeSettings)
	err := d.ForEachPair(n, "edges", func(name string, at, v configkey.Node) error {
		named, err := topology.Parse(name)
		if p := (*topology.ParseError)(nil); errors.As(err, &p) {
			return d.Errorf(at, "%q is no edge: %v", name, p.Err)
		}
		s, err := readEdge(d, name, at, v)
		if err != nil {
			return err
		}
		routes := s.by != "" || s.lossy != ""
		for _, e := range named.Edges {
			had := before[e]
			switch {
			case !graph.Has(e):
				return d.Errorf(at, "the graph has no edge %s", e)
			case routes && had.key != topology.Key{}:
				return d.Errorf(at, "the edge %s has a key already", e)
			case routes && had.lossy != "":
				return d.Errorf(at, "the edge %s is lossy already", e)
			case s.compress != "" && had.compress != "":
				return d.Errorf(at, "the edge %s has compress already", e)
			}
			before[e] = edgeSettings{key: cmp.Or(had.key, s.key), lossy: cmp.Or(had.lossy, s.lossy), compress: cmp.Or(had.compress, s.compress)}
			s.addTo(p, e)
		}
		return nil
	})
	SortEdgeSettings(p)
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

// SortEdgeSettings sorts the settings of the edges.
func SortEdgeSettings(p *topology.Pipeline) {
	slices.SortFunc(p.Keys, func(a, b topology.EdgeKey) int { return cmp.Compare(a.Edge.String(), b.Edge.String()) })
	slices.SortFunc(p.Lossy, func(a, b topology.EdgeLossy) int { return cmp.Compare(a.Edge.String(), b.Edge.String()) })
	slices.SortFunc(p.Compress, func(a, b topology.EdgeCompress) int { return cmp.Compare(a.Edge.String(), b.Edge.String()) })
}

// readEdge reads one entry.
func readEdge(d *configkey.Decoder, name string, at, n configkey.Node) (s edgeSettings, err error) {
	err = d.DecodeMapping(n, "the edge "+name, s.keys())
	switch keyAt := configkey.KeyNodes(n)["key"]; {
	case err != nil:
	case s.by == "key" && keyAt == nil:
		err = d.Errorf(at, "the edge %s has by: key and no key: write {by: key, key: field:2}, for example", name)
	case s.by != "key" && keyAt != nil:
		err = d.Errorf(keyAt, "the edge %s has a key, which goes with by: key", name)
	case s.by == "record":
		s.key.Kind = topology.KeyRecord
	}
	return s, err
}

// readCompression reads the value of compress. A tool that follows YAML 1.1 reads off as false, and writes it back so.
func readCompression(d *configkey.Decoder, n configkey.Node, _ string) (topology.Compression, error) {
	if text, _ := configkey.Scalar(n); strings.EqualFold(text, "false") {
		return topology.CompressOff, nil
	}
	return compressions.Read(d, n, "compress")
}
