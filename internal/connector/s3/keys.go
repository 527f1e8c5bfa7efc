package s3

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"weir/internal/base/glob"
	"weir/internal/base/keys"
	"weir/internal/base/series"
	"weir/internal/base/urls"
	"weir/internal/connector"
	"weir/internal/connector/file"
	"weir/internal/connector/file/read"
	"weir/internal/connector/file/write"
	"weir/stream"
)

// TapSettings has the settings of the key s3.
type TapSettings struct {
	Patterns []string // s3://BUCKET/ and the pattern of a glob
}

// TapKind reads objects as the tap glob reads files.
var TapKind = connector.Tap[*TapSettings]{
	Name:    "s3",
	Doc:     "The objects that match a pattern, as in s3://bucket/logs/*.gz.",
	Type:    keys.Reading(keys.OneOrMore, readPatterns),
	Options: connector.TextOptions("watch", "columns", "hive"),
	Traits: func(s *TapSettings, o connector.TapOptions) connector.TapTraits {
		return connector.TapTraits{
			Endless: o.Watch, Resumes: true, Rereadable: !o.Watch, StableIDs: true, Ordered: !o.Watch,
			Sharable: true, Remote: true, Origin: true, WholeFiles: true,
			Objects: s.Patterns,
		}
	},
	Open: func(s *TapSettings, env connector.TapEnv) (stream.Tap, error) {
		client, err := Connect()
		if err != nil {
			return nil, err
		}
		cfg := env.Text
		cfg.Shared = !env.Alone
		cfg.Series = env.OwnObjects
		if env.Divided {
			return read.Objects(NewStore(client, env.Log), s.Patterns, cfg)
		}
		return read.OrderedObjects(NewStore(client, env.Log), s.Patterns, cfg)
	},
}

// readPatterns reads a pattern or a list of them. One that ends with its bucket or a slash names all objects below.
func readPatterns(d *keys.Decoder, n keys.Node, _ string) (*TapSettings, error) {
	patterns, err := keys.Items(d, keys.AsList(n), "s3", "['s3://bucket/logs/*.gz']", func(v keys.Node) (string, error) {
		pattern, err := d.Expanded(v, "s3")
		if err != nil || d.Unresolved(pattern) {
			return pattern, err
		}
		at, err := urls.ParseS3(pattern)
		if at.Key == "" || strings.HasSuffix(at.Key, "/") {
			at.Key += "**"
		}
		if err == nil {
			err = glob.Check(at.Key)
		}
		if err != nil {
			return "", d.Fail(v, "s3: %v", err)
		}
		return at.String(), nil
	})
	return &TapSettings{patterns}, err
}

// SinkSettings has the settings of the key s3.
type SinkSettings struct {
	// Address is s3://BUCKET/KEY. The key has {n}, or the placeholders of write.CheckFileName, and may have those of series.CheckName.
	Address string
}

// numbered reports whether the sink puts many lines into each object. Otherwise each record is an object.
func (s *SinkSettings) numbered() bool { return series.Series{Name: s.Address}.Numbered() }

// SinkKind stores objects.
var SinkKind = connector.Sink[*SinkSettings]{
	Name:    "s3",
	Doc:     "Objects in S3, as in 's3://bucket/out/{date}/part-{n}.gz'. With {name} or {id} instead of {n}, each record is an object.",
	Type:    keys.Reading(keys.TextSchema, readAddress),
	Options: []string{"header", "rotate", "time", "zone", "csv", "formulas", "columns", "hive"},
	Check:   checkOptions,
	Traits: func(s *SinkSettings, o connector.SinkOptions) connector.SinkTraits {
		if !s.numbered() {
			return connector.SinkTraits{Repeats: connector.RepeatsNever, Objects: s.Address, RecordName: s.Address, Shown: s.Address, Stored: s.stored}
		}
		return connector.SinkTraits{
			Repeats: connector.RepeatsAfterCrash, Stores: connector.StoresText, HoldsAcks: true,
			ByLine: o.ByLine(s.Address), ReadsJSON: o.ReadsJSON(s.Address),
			Objects: s.Address, Rotates: true, Shown: s.Address, Stored: s.stored,
		}
	},
	Open: func(s *SinkSettings, env connector.SinkEnv) (stream.Sink, error) {
		if s.numbered() && env.ByLine(s.Address) {
			return openParts(s.Address, env)
		}
		return NewSink(SinkConfig{
			Address: env.OnNode(s.Address), Size: env.Rotate.Size, Every: env.Rotate.Every, Header: env.Header, Role: env.FullRole(), Log: env.Log,
			time: env.Time, zone: env.NameZone(), own: strings.Contains(s.Address, "{node}"),
		})
	},
}

// readAddress reads an address. One that names a directory keeps the names of the files, as a directory sink does.
func readAddress(d *keys.Decoder, n keys.Node, _ string) (*SinkSettings, error) {
	text, err := d.Expanded(n, "s3")
	if err != nil || d.Unresolved(text) {
		return &SinkSettings{text}, err
	}
	at, err := urls.ParseS3(text)
	if err == nil && (at.Key == "" || strings.HasSuffix(at.Key, "/")) && !strings.Contains(at.Key, "{n}") {
		at.Key += connector.NameDefault
	}
	if err == nil {
		err = checkObjectKey(at.Key)
	}
	if err != nil {
		return nil, d.Fail(n, "s3: %v", err)
	}
	return &SinkSettings{at.String()}, nil
}

// checkObjectKey returns what is wrong with the key of a sink's objects.
func checkObjectKey(key string) error {
	numbered := series.Series{Name: key}.Numbered()
	plain := strings.ReplaceAll(series.Sample(key, time.Time{}), "{node}", "n")
	if len(plain) > urls.S3KeyMax {
		return fmt.Errorf("the key has %d bytes, and S3 takes at most %d", len(plain), urls.S3KeyMax)
	}
	for part := range strings.SplitSeq(plain, "/") {
		if part == "" || part == "." || part == ".." {
			return errors.New("the key has a part that is empty, . or .., which not all stores take")
		}
	}
	if !strings.Contains(plain, "{") {
		if numbered {
			return series.CheckName(key)
		}
		return errors.New("an object cannot be appended to, so the key needs {n} to tell the objects apart, as in 's3://bucket/out/part-{n}.gz'")
	}
	if err := write.CheckFileName(plain); err != nil {
		return fmt.Errorf("%w; the key can also have {json:PATH}, {date}, {year}, {month}, {day}, {hour}, {node} and {n}", err)
	}
	if numbered {
		return errors.New("the key has {n}, which numbers objects of many records, and a placeholder of a single record: leave one out")
	}
	return nil
}

// checkOptions refuses the keys of a sink that its objects cannot follow.
func checkOptions(d *keys.Decoder, n keys.Node, s *SinkSettings, o *connector.SinkOptions) error {
	seen := keys.Of(n)
	for _, key := range []string{"header", "rotate", "csv", "formulas", "columns", "hive"} {
		if seen[key] != nil && !s.numbered() && !d.Unresolved(s.Address) {
			return d.Fail(seen[key], "sink has %s, which needs {n} in the address: without it each record is an object", key)
		}
	}
	if o.Rotate.Size > urls.S3PutMax {
		return d.Fail(seen["rotate"], "the size in rotate is above 5GiB, the most that S3 takes in one request")
	}
	if !s.numbered() {
		return o.CheckTime(d, n, s.Address)
	}
	return file.CheckParts(d, n, s.Address, o)
}
