package s3

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"weir/internal/base/glob"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/file"
	"weir/internal/connector/file/read"
	"weir/internal/connector/file/write"
	"weir/internal/connector/fileseries"
	"weir/internal/urltemplate"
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
	Type:    configkey.NewType(configkey.TextOrListSchema, readPatterns),
	Options: connector.TextOptions("watch", "columns", "hive"),
	Traits: func(s *TapSettings, o connector.TapOptions) connector.TapTraits {
		return connector.TapTraits{
			Endless: o.Watch, Resumes: true, Rereadable: !o.Watch, StableIDs: true, Ordered: !o.Watch,
			Sharable: true, Remote: true, Origin: true, WholeFiles: true,
			Objects: s.Patterns,
		}
	},
	Open: func(s *TapSettings, env connector.TapEnv) (stream.Tap, error) {
		client, err := NewClient()
		if err != nil {
			return nil, err
		}
		cfg := env.Text
		cfg.Shared = !env.Alone
		cfg.Series = env.OwnObjects
		if env.Divided {
			return read.NewObjectsTap(NewStore(client, env.Log), s.Patterns, cfg)
		}
		return read.NewOrderedObjectsTap(NewStore(client, env.Log), s.Patterns, cfg)
	},
}

// readPatterns reads a pattern or a list of them. One that ends with its bucket or a slash names all objects below.
func readPatterns(d *configkey.Decoder, n configkey.Node, _ string) (*TapSettings, error) {
	patterns, err := configkey.DecodeList(d, configkey.AsList(n), "s3", "['s3://bucket/logs/*.gz']", func(v configkey.Node) (string, error) {
		pattern, err := d.ExpandedText(v, "s3")
		if err != nil || d.IsUnresolved(pattern) {
			return pattern, err
		}
		at, err := urltemplate.ParseS3(pattern)
		if at.Key == "" || strings.HasSuffix(at.Key, "/") {
			at.Key += "**"
		}
		if err == nil {
			err = glob.Validate(at.Key)
		}
		if err != nil {
			return "", d.Errorf(v, "s3: %v", err)
		}
		return at.String(), nil
	})
	return &TapSettings{patterns}, err
}

// SinkSettings has the settings of the key s3.
type SinkSettings struct {
	// Address is s3://BUCKET/KEY. The key has {n}, or the placeholders of write.CheckFileName, and may have those of fileseries.CheckName.
	Address string
}

// numbered reports whether the sink puts many lines into each object. Otherwise each record is an object.
func (s *SinkSettings) numbered() bool { return fileseries.Series{Name: s.Address}.Numbered() }

// SinkKind stores objects.
var SinkKind = connector.Sink[*SinkSettings]{
	Name:    "s3",
	Doc:     "Objects in S3, as in 's3://bucket/out/{date}/part-{n}.gz'. With {name} or {id} instead of {n}, each record is an object.",
	Type:    configkey.NewType(configkey.TextSchema, readAddress),
	Options: []string{"header", "rotate", "time", "zone", "csv", "formulas", "columns", "hive"},
	Check:   checkOptions,
	Traits: func(s *SinkSettings, o connector.SinkOptions) connector.SinkTraits {
		if !s.numbered() {
			return connector.SinkTraits{Repeats: connector.DuplicatesNever, Objects: s.Address, RecordName: s.Address, Shown: s.Address, Stored: s.stored}
		}
		return connector.SinkTraits{
			Repeats: connector.DuplicatesAfterCrash, Stores: connector.StoresText, HoldsAcks: true,
			ByLine: o.ProcessesEachLine(s.Address), ReadsJSON: o.ReadsJSON(s.Address),
			Objects: s.Address, Rotates: true, Shown: s.Address, Stored: s.stored,
		}
	},
	Open: func(s *SinkSettings, env connector.SinkEnv) (stream.Sink, error) {
		if s.numbered() && env.ProcessesEachLine(s.Address) {
			return openParts(s.Address, env)
		}
		return NewSink(SinkConfig{
			Address: env.ExpandNode(s.Address), Size: env.Rotate.Size, Every: env.Rotate.Every, Header: env.Header, Role: env.QualifiedRole(), Log: env.Log,
			time: env.Time, zone: env.NameZone(), own: strings.Contains(s.Address, "{node}"),
		})
	},
}

// readAddress reads an address. One that names a directory keeps the names of the files, as a directory sink does.
func readAddress(d *configkey.Decoder, n configkey.Node, _ string) (*SinkSettings, error) {
	text, err := d.ExpandedText(n, "s3")
	if err != nil || d.IsUnresolved(text) {
		return &SinkSettings{text}, err
	}
	at, err := urltemplate.ParseS3(text)
	if err == nil && (at.Key == "" || strings.HasSuffix(at.Key, "/")) && !strings.Contains(at.Key, "{n}") {
		at.Key += connector.DefaultNameTemplate
	}
	if err == nil {
		err = checkObjectKey(at.Key)
	}
	if err != nil {
		return nil, d.Errorf(n, "s3: %v", err)
	}
	return &SinkSettings{at.String()}, nil
}

// checkObjectKey returns what is wrong with the key of a sink's objects.
func checkObjectKey(key string) error {
	numbered := fileseries.Series{Name: key}.Numbered()
	plain := strings.ReplaceAll(fileseries.SampleName(key, time.Time{}), "{node}", "n")
	if len(plain) > urltemplate.MaxS3KeyBytes {
		return fmt.Errorf("the key has %d bytes, and S3 takes at most %d", len(plain), urltemplate.MaxS3KeyBytes)
	}
	for part := range strings.SplitSeq(plain, "/") {
		if part == "" || part == "." || part == ".." {
			return errors.New("the key has a part that is empty, . or .., which not all stores take")
		}
	}
	if !strings.Contains(plain, "{") {
		if numbered {
			return fileseries.CheckName(key)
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
func checkOptions(d *configkey.Decoder, n configkey.Node, s *SinkSettings, o *connector.SinkOptions) error {
	seen := configkey.KeyNodes(n)
	for _, key := range []string{"header", "rotate", "csv", "formulas", "columns", "hive"} {
		if seen[key] != nil && !s.numbered() && !d.IsUnresolved(s.Address) {
			return d.Errorf(seen[key], "sink has %s, which needs {n} in the address: without it each record is an object", key)
		}
	}
	if o.Rotate.Size > urltemplate.MaxS3PutBytes {
		return d.Errorf(seen["rotate"], "the size in rotate is above 5GiB, the most that S3 takes in one request")
	}
	if !s.numbered() {
		return o.CheckTime(d, n, s.Address)
	}
	return file.CheckPartsOptions(d, n, s.Address, o)
}
