package kinds

import (
	"weir/internal/connector"
	"weir/internal/connector/file"
	"weir/internal/connector/file/write"
)

// updates declares what an update does with a kind.
func (r registryRow[C, O, T, Env, Instance]) updates(behavior connector.UpdateBehavior) registryRow[C, O, T, Env, Instance] {
	r.update = behavior
	return r
}

// TapUpdate returns what an update does with a tap, or "" for nil.
func TapUpdate(t *Tap) connector.UpdateBehavior {
	switch row := Taps.find(t); {
	case row == nil:
		return ""
	case row.update == connector.InputContinued && TapTraits(t).Spent != "": // A query has no position to continue from.
		return connector.InputRepeated
	default:
		return row.update
	}
}

// SinkUpdate returns what an update does with a sink, or "" for nil.
func SinkUpdate(s *Sink) connector.UpdateBehavior {
	switch row, traits := Sinks.find(s), SinkTraits(s); {
	case row == nil:
		return ""
	case traits.PerInput:
		return connector.OutputNamed
	case row.update == connector.OutputNamed && (traits.RecordName == "" || traits.NamesByID()): // A repeat gets another name.
		return connector.OutputSent
	default:
		return row.update
	}
}

// FileOutputs returns the output of a file sink on each of the given nodes, or its only one. dir is that of the pipeline file.
func FileOutputs(s *Sink, pipeline, dir string, nodes []string) []write.Output {
	return file.Outputs(s.File, s.options(), pipeline, dir, nodes)
}

// InspectWrittenFiles describes the files that a file sink has written on the given nodes, or with isStaged, those that it has
// not published yet. It modifies nothing.
func InspectWrittenFiles(s *Sink, pipeline, dir string, nodes []string, isStaged bool) (connector.WrittenFiles, error) {
	return file.InspectWritten(FileOutputs(s, pipeline, dir, nodes), isStaged)
}

// TapDeleted returns the value of a tap's key "deleted", or "" for nil.
func TapDeleted(t *Tap) string {
	if t == nil {
		return ""
	}
	return t.Deleted
}

// TapChanged returns the value of a tap's key "changed", or "" for nil.
func TapChanged(t *Tap) string {
	if t == nil {
		return ""
	}
	return t.Changed
}
