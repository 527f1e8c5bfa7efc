package pipefile

// This file defines how a File represents `records: table`. The records of such a tap are slices, which are small Parquet
// files. Functions and Parquet sinks take slices. Any other role gets JSON lines from a converter, which plan.Resolve
// inserts before it. A converter is declared as the step `jq: .`, and is planned, shipped and listed like one. Only its
// handler differs.

import (
	"weir/internal/configkey"
	"weir/internal/record/tableslice"
	"weir/internal/step"
	"weir/topology"
)

const converterFilter = "."

// ConverterName returns the name of the role that converts the slices which leave a role through a port.
func ConverterName(role, port string) string {
	if port != "" {
		role += "-" + port
	}
	return role + "-rows"
}

// IsConverterEdge reports whether an edge leads to the converter of the port at which it starts.
func (f *File) IsConverterEdge(e topology.Edge) bool {
	to := f.Roles[e.To].Step
	return to != nil && to.JQ == converterFilter && e.To == ConverterName(e.From, e.Port) && f.Roles[e.From].Records == tableslice.Framing
}

// AddConverter adds the converter for a port of a role. The caller must update the graph.
func (f *File) AddConverter(role, port string) {
	name, source := ConverterName(role, port), f.Roles[role]
	converter := Role{Step: &step.Settings{JQ: converterFilter}, Needs: source.Needs, Send: source.Send}
	f.Roles[name] = converter
	if f.sources != nil {
		node, _ := (&configkey.Decoder{Source: "jq: " + converterFilter}).ParseDocument() // The text is valid.
		f.sources[name], f.asWritten[name], f.positions[name] = roleSource{node: node}, converter, f.positions[role]
	}
}

// addConverterSettings completes the settings of the declared roles with those of the converters.
func (f *File) addConverterSettings(settingsByRole map[string]map[string]string) {
	for name, source := range f.sources {
		if settingsByRole[name] == nil {
			settingsByRole[name] = extractSettings(source.node)
		}
	}
}

// checkTableKeys verifies the keys `records: table` and `rows` of a tap.
func checkTableKeys(d *configkey.Decoder, subject string, r Role, keyNodes map[string]configkey.Node) error {
	t := r.Tap
	switch isTable := r.Records == tableslice.Framing; {
	case !isTable && (r.Rows > 0 || t.Rows > 0):
		return d.Errorf(keyNodes["tap"], "%s has rows, which is valid only with records: table", subject)
	case !isTable:
		return nil
	case r.Rows > 0 && t.Rows > 0:
		return d.Errorf(keyNodes["rows"], "%s has rows both beside tap and within it: remove one of them", subject)
	case !r.tapTraits().WholeFiles:
		return d.Errorf(keyNodes["records"], "%s has records: table, which is valid only with file, glob, directory or s3, and not with follow: "+
			"no other tap reads Parquet files", subject)
	case t.CSV || t.JSON != "" || t.Events != nil || t.Encoding != "":
		return d.Errorf(keyNodes["records"], "%s has records: table, which reads only Parquet, and its tap reads text with csv, json, format, "+
			"multiline or encoding: convert the files to Parquet, or remove records", subject)
	}
	return nil
}
