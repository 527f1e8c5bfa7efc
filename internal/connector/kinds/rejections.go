package kinds

import (
	"cmp"
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/file"
	"weir/internal/connector/file/perrecord"
	"weir/internal/connector/file/write"
	"weir/internal/connector/http"
	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/connector/s3/s3config"
	"weir/internal/connector/table"
)

// HeaderFidelity says whether the records of a test, dry run or simulation carry the same headers and routing keys as in
// a real run. If they do not, a sink's checks that depend on them must be skipped.
type HeaderFidelity bool

const (
	RealHeaders    HeaderFidelity = true
	UnknownHeaders HeaderFidelity = false
)

// RejectFuncOf returns a function that finds the lines that the sink s would reject, without opening the sink or
// contacting its server. Runs that replace the sink with a stub use it to produce the same dead letters. The result is
// nil if there is nothing to check.
func RejectFuncOf(s *Sink, headers HeaderFidelity) (connector.RejectFunc, error) {
	if s == nil {
		return nil, nil
	}
	traits, env := SinkTraits(s), connector.SinkEnv{Env: connector.Env{Node: "node"}, SinkOptions: s.options()}
	switch {
	case s.tableSettings() != nil:
		return tableRejectFunc(*s.tableSettings(), headers), nil
	case s.Kafka != nil:
		return kafkaconfig.NewRejectFunc(s.Kafka, env), nil
	case s.HTTP != nil:
		return http.RejectFunc(string(s.HTTP.URL)), nil
	// A sink that writes a file or object for each record has a template for its name, RecordName. The template may use the
	// record's headers, so the name cannot be checked without them.
	case traits.RecordName != "" && headers == UnknownHeaders:
		return nil, nil
	case traits.RecordName != "" && s.S3 != nil:
		return s3config.NewRecordKeyValidator(s.S3.Address, env), nil
	case traits.RecordName != "":
		return perrecord.DirectoryRejectFunc(s.Name), nil
	// The sink parses each line as JSON, in order to encode it or to choose its output file. s.Time names a field of the
	// line whose date goes into the file's name.
	case traits.ReadsJSON || s.Time != "":
		// The template for the output names is in traits.File for local files, and in traits.Objects for an object store.
		return write.PartitionedRejectFunc(file.NewPartitionedConfig(cmp.Or(traits.File, traits.Objects), env))
	}
	return nil, nil
}

// tableRejectFunc returns the validation of a database sink. A line without a value for one of the Upsert columns is
// rejected. With UnknownHeaders, the columns that are filled from headers are exempt from that rule.
func tableRejectFunc(s table.Settings, headers HeaderFidelity) connector.RejectFunc {
	if headers == UnknownHeaders {
		s.Upsert = slices.DeleteFunc(slices.Clone(s.Upsert), func(name string) bool { return strings.HasPrefix(s.Columns[name], "header:") })
	}
	return table.NewLineValidator(s.Config(connector.SinkEnv{}))
}
