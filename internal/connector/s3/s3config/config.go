// Package s3config declares the keys and traits of the s3 tap and sink.
// It needs no client library. Package s3 has the driver.
package s3config

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"weir/internal/base/glob"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/file"
	"weir/internal/connector/file/perrecord"
	"weir/internal/connector/fileseries"
	"weir/internal/expr/urltemplate"
	"weir/stream"
)

// Driver is the part of the connector that needs the client library for S3.
type Driver interface {
	OpenTap(*TapSettings, connector.TapEnv) (stream.Tap, error)
	OpenSink(*SinkSettings, connector.SinkEnv) (stream.Sink, error)
	// ListObjects finds the existing objects that match the sink's key template, such as logs/{date}/{n}.jsonl. It returns
	// a map from the address of each to a string that changes when the object is overwritten.
	ListObjects(context.Context, *SinkSettings) (map[string]string, error)
}

// Slot holds the Driver.
var Slot = connector.DriverSlot[Driver]{Kind: "s3"}

// TapSettings is the configuration of an s3 tap in a pipeline file.
type TapSettings struct {
	Patterns []string // each is s3://BUCKET/ followed by a glob pattern
}

// TapKind defines the s3 tap, which reads objects the way the glob tap reads files.
var TapKind = connector.Tap[*TapSettings]{
	Name:    "s3",
	Doc:     "The objects that match a pattern, as in s3://bucket/logs/*.gz.",
	Type:    configkey.NewType(configkey.TextOrListSchema, decodePatterns),
	Options: connector.TextOptions("watch", "columns", "hive", "index", "rows", "exclude", "deleted", "changed"), // the keys that the tap accepts, besides those of every text tap
	Check: func(_ *configkey.Decoder, _ configkey.Node, s *TapSettings, o *connector.TapOptions) error {
		o.Exclude = resolveExclude(o.Exclude, s.Patterns)
		return nil
	},
	Traits: func(s *TapSettings, o connector.TapOptions) connector.TapTraits {
		// With `watch`, the tap keeps looking for new objects. It is then unbounded (Endless), cannot read its input again from
		// the start, and has no total order. It always resumes from a stored position, with the same record IDs.
		//
		// All nodes see the same objects (Remote), so they can divide them among themselves (Sharable). The tap can also add
		// headers that say where each line came from (Origin), and can make one record of each object (WholeFiles).
		return connector.TapTraits{
			Endless: o.Watch, Resumes: true, Rereadable: !o.Watch, StableIDs: true, Ordered: !o.Watch,
			Sharable: true, Remote: true, Origin: true, WholeFiles: true,
			Objects: s.Patterns, HasTypes: o.MayReadParquet(),
		}
	},
	Open: connector.ViaDriver(&Slot, Driver.OpenTap),
}

// resolveExclude turns the patterns of the key `exclude` into addresses. One that is no address matches at any depth below the
// directory in which the wildcards of one of the tap's patterns start.
func resolveExclude(exclude, patterns []string) (resolved []string) {
	for _, excluded := range exclude {
		if excluded = strings.TrimRight(excluded, "/"); strings.HasPrefix(excluded, "s3://") {
			resolved = append(resolved, excluded)
			continue
		}
		for _, pattern := range patterns {
			fixed := pattern[:strings.IndexAny(pattern+"*", "*?[{")]
			resolved = append(resolved, fixed[:strings.LastIndex(fixed, "/")+1]+"**/"+strings.TrimLeft(excluded, "/"))
		}
	}
	return configkey.SortedUnique(resolved)
}

// decodePatterns decodes a pattern or a list of patterns. A pattern that ends with the bucket name or with a slash
// matches all objects below it.
func decodePatterns(d *configkey.Decoder, n configkey.Node, _ string) (*TapSettings, error) {
	patterns, err := configkey.DecodeList(d, configkey.AsList(n), "s3", "['s3://bucket/logs/*.gz']", func(v configkey.Node) (string, error) {
		pattern, err := d.ExpandedText(v, "s3")
		if err != nil || d.IsUnresolved(pattern) { // a pattern with a variable that has no value cannot be checked yet
			return pattern, err
		}
		addr, err := urltemplate.ParseS3(pattern)
		if addr.Key == "" || strings.HasSuffix(addr.Key, "/") {
			addr.Key += "**"
		}
		if err == nil {
			err = glob.Validate(addr.Key)
		}
		if err != nil {
			return "", d.Errorf(v, "s3: %v", err)
		}
		return addr.String(), nil
	})
	return &TapSettings{patterns}, err
}

// SinkSettings is the configuration of an s3 sink in a pipeline file.
type SinkSettings struct {
	// Address is s3://BUCKET/KEY, where KEY is a template. It contains either {n}, a running number, or placeholders that
	// each record fills in, such as {name} or {id}. It may also contain placeholders for times, such as {date}.
	// With {input} instead, the lines of each input file become an object.
	Address string
}

// IsNumbered reports whether the address contains {n}. The sink then puts many lines into each object. Otherwise each
// record becomes an object.
func (s *SinkSettings) IsNumbered() bool { return fileseries.Series{Name: s.Address}.Numbered() }

// listStoredObjects implements the trait Stored.
func (s *SinkSettings) listStoredObjects(ctx context.Context) (map[string]string, error) {
	return connector.ViaDriver(&Slot, Driver.ListObjects)(ctx, s)
}

// SinkKind defines the s3 sink, which stores records in objects.
var SinkKind = connector.Sink[*SinkSettings]{
	Name:    "s3",
	Doc:     "Objects in S3, as in 's3://bucket/out/{date}/part-{n}.gz'. With {name} or {id} instead of {n}, each record is an object, and with {input}, each input file.",
	Type:    configkey.NewType(configkey.TextSchema, decodeAddress),
	Options: []string{"header", "rotate", "time", "zone", "csv", "formulas", "columns", "types", "hive"},
	Check:   validateSinkOptions,
	Traits: func(s *SinkSettings, o connector.SinkOptions) connector.SinkTraits {
		if fileseries.HasInput(s.Address) { // The sink of files builds the outputs, and uploads each when it is complete.
			return connector.SinkTraits{
				Repeats: connector.DuplicatesOnOtherNode, Stores: connector.StoresText, Locks: true, PerInput: true,
				ByLine: true, ReadsJSON: o.ReadsJSON(s.Address), HoldsAcks: connector.IsParquet(s.Address),
				Objects: s.Address, Shown: s.Address, Stored: s.listStoredObjects,
			}
		}
		// Without {n}, the address is the template for the name of each record's object (RecordName). A redelivered record
		// overwrites its own object, so there are never duplicates (Repeats). In both forms, the summary of a run displays the
		// address as the destination (Shown), and Stored is the function that lists the objects which exist there.
		if !s.IsNumbered() {
			return connector.SinkTraits{Repeats: connector.DuplicatesNever, Objects: s.Address, RecordName: s.Address,
				Shown: s.Address, Stored: s.listStoredObjects}
		}
		// With {n}, the sink collects lines, and acks their records only when the object is uploaded (HoldsAcks). ByLine is set
		// for a partitioned sink, which chooses an object for each line or encodes it, instead of copying blocks unchanged.
		return connector.SinkTraits{
			Repeats: connector.DuplicatesAfterCrash, Stores: connector.StoresText, HoldsAcks: true,
			ByLine: o.ProcessesEachLine(s.Address), ReadsJSON: o.ReadsJSON(s.Address),
			Objects: s.Address, Rotates: true, Shown: s.Address, Stored: s.listStoredObjects,
			Delivered: func(string) error { return file.CheckObjectsDelivered(s.Address) },
		}
	},
	Open: connector.ViaDriver(&Slot, Driver.OpenSink),
}

// decodeAddress decodes the address of a sink. If the address names a directory, the objects keep the names of their
// source files, as in the sink for local directories.
func decodeAddress(d *configkey.Decoder, n configkey.Node, _ string) (*SinkSettings, error) {
	text, err := d.ExpandedText(n, "s3")
	if err != nil || d.IsUnresolved(text) {
		return &SinkSettings{text}, err
	}
	addr, err := urltemplate.ParseS3(text)
	if err == nil && (addr.Key == "" || strings.HasSuffix(addr.Key, "/")) && !strings.Contains(addr.Key, "{n}") {
		addr.Key += connector.DefaultNameTemplate
	}
	if err == nil {
		err = validateKeyTemplate(addr.Key)
	}
	if err != nil {
		return nil, d.Errorf(n, "s3: %v", err)
	}
	return &SinkSettings{addr.String()}, nil
}

// validateKeyTemplate returns an error if key is not a valid template for the keys of a sink's objects.
func validateKeyTemplate(key string) error {
	numbered := fileseries.Series{Name: key}.Numbered()
	// Check a sample key, in which times, numbers and JSON fields are filled in. Only per-record placeholders remain.
	sample := strings.ReplaceAll(fileseries.SampleName(key, time.Time{}), "{node}", "n")
	if len(sample) > urltemplate.MaxS3KeyBytes {
		return fmt.Errorf("the key has %d bytes, and S3 accepts at most %d", len(sample), urltemplate.MaxS3KeyBytes)
	}
	for part := range strings.SplitSeq(sample, "/") {
		if part == "" || part == "." || part == ".." {
			return errors.New("the key has a part that is empty, . or .., which not all stores accept")
		}
	}
	if !strings.Contains(sample, "{") {
		if numbered || fileseries.HasInput(key) {
			return fileseries.CheckFileName(key)
		}
		return errors.New("an object cannot be appended to, so the key needs {n} to tell the objects apart, as in 's3://bucket/out/part-{n}.gz'")
	}
	if fileseries.HasInput(key) {
		return errors.New("the key has {input}, which names the object of an input file, and a placeholder of a single record: remove one of them")
	}
	if err := perrecord.CheckFileName(sample); err != nil {
		return fmt.Errorf("%w; the key can also have {json:PATH}, {date}, {year}, {month}, {day}, {hour}, {node} and {n}", err)
	}
	if numbered {
		return errors.New("the key has {n}, which numbers objects of many records, and a placeholder of a single record: remove one of them")
	}
	return nil
}

// validateSinkOptions rejects the sink options that do not work with the address or with S3.
func validateSinkOptions(d *configkey.Decoder, n configkey.Node, s *SinkSettings, o *connector.SinkOptions) error {
	if fileseries.HasInput(s.Address) { // Lint rejects rotate, with the other keys that depend on the graph.
		return file.CheckPartitionedOptions(d, n, s.Address, o)
	}
	present := configkey.KeyNodes(n)
	for _, key := range []string{"header", "rotate", "csv", "formulas", "columns", "types", "hive"} {
		if present[key] != nil && !s.IsNumbered() && !d.IsUnresolved(s.Address) {
			return d.Errorf(present[key], "sink has %s, which needs {n} in the address: without it each record is an object", key)
		}
	}
	if o.Rotate.Size > urltemplate.MaxS3PutBytes {
		return d.Errorf(present["rotate"], "the size in rotate is above 5GiB, the most that S3 accepts in one request")
	}
	if !s.IsNumbered() {
		// Reject the options `time` and `zone` if the address has no placeholder for a time.
		return o.CheckTime(d, n, s.Address)
	}
	// Reject the options that do not fit the address, such as `columns` without Parquet. The file sink has the same rules.
	return file.CheckPartitionedOptions(d, n, s.Address, o)
}
