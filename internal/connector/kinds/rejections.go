package kinds

import (
	"cmp"
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/endpoint"
	"weir/internal/connector/file"
	"weir/internal/connector/file/write"
	"weir/internal/connector/kafka"
	"weir/internal/connector/s3"
	tables "weir/internal/connector/table"
)

// HeaderFidelity says whether the records of a test, dry run or simulation carry the headers and keys that they would
// have in a real run.
type HeaderFidelity bool

const (
	RealHeaders    HeaderFidelity = true
	UnknownHeaders HeaderFidelity = false // No line is rejected for a missing header or key.
)

// RejectFuncOf returns the validation that a sink performs on its own, without opening the sink. Runs that replace the
// sink with a stub use it to produce the same dead letters. The result is nil if the sink accepts everything.
func RejectFuncOf(s *Sink, headers HeaderFidelity) (connector.RejectFunc, error) {
	if s == nil {
		return nil, nil
	}
	traits, env := SinkTraits(s), connector.SinkEnv{Env: connector.Env{Node: "node"}, SinkOptions: s.options()}
	switch {
	case s.Postgres != nil:
		return tableRejectFunc(s.Postgres.Columns, s.Postgres.Upsert, headers), nil
	case s.SQLite != nil:
		return tableRejectFunc(s.SQLite.Columns, s.SQLite.Upsert, headers), nil
	case s.Kafka != nil:
		return kafka.NewRejectFunc(s.Kafka, env), nil
	case s.HTTP != nil:
		return endpoint.RejectFunc(string(s.HTTP.URL)), nil
	// RecordName is set if the sink writes a file or object for each record. Its name may depend on the record's headers.
	case traits.RecordName != "" && headers == UnknownHeaders:
		return nil, nil
	case traits.RecordName != "" && s.S3 != nil:
		return s3.NewRecordKeyValidator(s.S3.Address, env), nil
	case traits.RecordName != "":
		return write.DirectoryRejectFunc(s.Name), nil
	// The sink parses each line as JSON in order to encode it or to choose its output file.
	case traits.ReadsJSON || s.Time != "":
		// traits.File or traits.Objects is the template that names the outputs, from which NewPartitionedConfig configures the sink.
		return write.PartitionedRejectFunc(file.NewPartitionedConfig(cmp.Or(traits.File, traits.Objects), env))
	}
	return nil, nil
}

// tableRejectFunc returns the validation of a database sink. With UnknownHeaders, it ignores the key columns that are
// filled from headers.
func tableRejectFunc(columns map[string]string, upsert []string, headers HeaderFidelity) connector.RejectFunc {
	if headers == UnknownHeaders {
		upsert = slices.DeleteFunc(slices.Clone(upsert), func(name string) bool { return strings.HasPrefix(columns[name], "header:") })
	}
	return tables.NewLineValidator(tables.NewConfig("", columns, upsert, connector.SinkEnv{}))
}
