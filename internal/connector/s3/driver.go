package s3

import (
	"strings"

	"weir/internal/base/fileformat"
	"weir/internal/connector"
	"weir/internal/connector/file"
	"weir/internal/connector/file/perinput"
	"weir/internal/connector/file/publish"
	"weir/internal/connector/file/read"
	"weir/internal/connector/file/write"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/s3/s3config"
	"weir/stream"
)

// Driver implements s3config.Driver.
type Driver struct{}

// OpenTap implements s3config.Driver.
func (Driver) OpenTap(s *s3config.TapSettings, env connector.TapEnv) (stream.Tap, error) {
	client, err := NewClient()
	if err != nil {
		return nil, err
	}
	cfg := file.TextConfigWithExclude(env)
	cfg.Shared = !env.Alone     // unless this is the role's only node, others see the same objects
	cfg.Series = env.OwnObjects // the name templates of this pipeline's own output objects, which the tap must not read
	if env.Divided {            // the user wants the nodes to split the objects among them
		return read.NewObjectsTap(NewStore(client, env.Log), s.Patterns, cfg)
	}
	return read.NewOrderedObjectsTap(NewStore(client, env.Log), s.Patterns, cfg)
}

// OpenSink implements s3config.Driver.
func (Driver) OpenSink(s *s3config.SinkSettings, env connector.SinkEnv) (stream.Sink, error) {
	if fileseries.HasInput(s.Address) {
		env.Feed.Streams = false
		if _, err := NewClient(); err != nil {
			return nil, err
		}
		return perinput.OpenSink(s.Address, func(name string) write.PartitionedConfig { return file.NewPartitionedConfig(name, env) })
	}
	owner, err := env.FileTable.OwnerID()
	if err != nil {
		return nil, err
	}
	address, plainNode := s.Address, env.Node
	if env.IsStaged {
		address = publish.ObjectSeries{Template: address, Owner: owner}.StagedTemplate()
	}
	// The nodes of all runs have the same few names. A suffix tells concurrent runs apart, and stays when a run is resumed.
	if s.IsNumbered() && !env.IsLongRunning {
		env.Node += "-" + publish.OwnerMark(owner, "", 0)[:runSuffixDigits]
	}
	if s.IsNumbered() && (env.ProcessesEachLine(address) || env.CollectsRows && storesOnlyLines(address, env)) {
		return openPartitionedSink(s.Address, address, owner, plainNode, env)
	}
	return NewSink(SinkConfig{
		Address: env.ExpandNode(address), Size: env.Rotate.Size, Every: env.Rotate.Every, Header: env.Header, Role: env.QualifiedRole(), Log: env.Log,
		// With {node} in the address, no other node writes the same objects, so the sink has them exclusively.
		timeField: env.Time, zone: env.NameZone(), isOnCluster: env.IsOnCluster, owner: owner,
		exclusive: strings.Contains(s.Address, "{node}"),
	})
}

// runSuffixDigits is the length of the part of {node} that differs between runs.
const runSuffixDigits = 10

// storesOnlyLines reports whether a sink may join all its records. Otherwise one that is a file becomes an object by itself.
func storesOnlyLines(address string, env connector.SinkEnv) bool {
	return !env.GetsFiles || fileformat.Of(address) == fileformat.JSONLines
}
