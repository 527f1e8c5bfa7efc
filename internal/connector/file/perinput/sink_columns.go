package perinput

// Readers take a folder of Parquet files for one table, and some silently cast all files to the types of the first. So the
// first output of a sink sets the columns. A later one is converted to those if that keeps all its values, and otherwise stops
// the run. CSV has no types, so different headers only get a warning.

import (
	"fmt"
	"io"

	"weir/internal/connector"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/text"
)

// commonColumns describes the columns that the outputs of a sink have.
type commonColumns struct {
	SettingsDigest uint64 // that of the sink which has chosen them
	TypesDigest    uint64 // 0 until an output has columns
	Schema         []byte `json:",omitempty"` // in the form of Encoding.Schema; nil for slices
	FirstOutput    []byte // the path of the output that has set them
	IsShared       bool   // another output has them too
}

// columns returns the common columns under the sink's present settings.
func (s *sink) columns() commonColumns {
	if s.manifest.Columns.SettingsDigest != s.cfg.InputSettingsDigest {
		return commonColumns{}
	}
	return s.manifest.Columns
}

// awaitsColumns reports whether the next output may set the columns, and so must be published alone.
func (s *sink) awaitsColumns() bool { return s.cfg.Encoding != nil && !s.columns().IsShared }

// differFrom reports whether a final output has other columns than some output that stays.
func (c commonColumns) differFrom(o *stagedOutput) bool {
	hasOtherOutput := c.IsShared || c.TypesDigest != 0 && string(c.FirstOutput) != o.location
	return hasOtherOutput && o.typesDigest != 0 && o.typesDigest != c.TypesDigest
}

// adoptCommonColumns converts a sealed Parquet file to the columns of the other outputs.
func (o *stagedOutput) adoptCommonColumns() error {
	common := o.sink.columns()
	if !common.differFrom(o) || o.hasDeclaredColumns && !o.sink.cfg.InputTypes {
		return nil
	}
	cause := text.BadDataErrorf("its slices have other names or types")
	if encoding, hasLines := o.sink.cfg.Encoding().(connector.WideningEncoding); hasLines && common.Schema != nil {
		encoding.AllowWidening() // A column without a type then takes no value as JSON.
		if cause = encoding.RestoreSchema(common.Schema); cause == nil {
			cause = o.readFile(func(staged *io.SectionReader) error {
				return o.writeFile(false, stagedState{Schema: common.Schema}, func(w io.Writer) error {
					return encoding.(connector.FileEncoding).Join(w, []*io.SectionReader{staged})
				})
			})
		}
	}
	if cause != nil {
		return fmt.Errorf("its columns differ from those of %s, but readers expect one schema, "+
			"so declare them with columns on the sink, or add --from-start if all inputs have changed: %w",
			common.FirstOutput, cause)
	}
	return o.readFile(func(converted *io.SectionReader) error {
		o.typesDigest = pqfile.TypesDigest(converted)
		return nil
	})
}

// recordColumns compares a published output with the others, or makes its columns the common ones.
func (s *sink) recordColumns(o *stagedOutput) {
	common := s.columns()
	switch {
	case o.typesDigest == 0 || o.state.IsLost:
	case !common.IsShared && (common.TypesDigest == 0 || string(common.FirstOutput) == o.location):
		s.manifest.Columns = commonColumns{SettingsDigest: s.cfg.InputSettingsDigest, TypesDigest: o.typesDigest, Schema: o.state.Schema,
			FirstOutput: []byte(o.location)}
	default:
		s.manifest.Columns.IsShared = true
		if s.cfg.CSV && common.differFrom(o) && !s.warnedOfSchemas {
			s.warnedOfSchemas = true
			s.cfg.Log.Warn("outputs have different columns or types, but readers expect one schema", "role", s.cfg.Role,
				"file", o.location, "other", string(common.FirstOutput), "remedy", "list them under header on the sink")
		}
	}
}
