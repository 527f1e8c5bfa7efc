package s3

import (
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/file/read"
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
	cfg := env.Text
	cfg.Shared = !env.Alone     // unless this is the role's only node, others see the same objects
	cfg.Series = env.OwnObjects // the name templates of this pipeline's own output objects, which the tap must not read
	if env.Divided {            // the user wants the nodes to split the objects among them
		return read.NewObjectsTap(NewStore(client, env.Log), s.Patterns, cfg)
	}
	return read.NewOrderedObjectsTap(NewStore(client, env.Log), s.Patterns, cfg)
}

// OpenSink implements s3config.Driver.
func (Driver) OpenSink(s *s3config.SinkSettings, env connector.SinkEnv) (stream.Sink, error) {
	if s.IsNumbered() && env.ProcessesEachLine(s.Address) {
		return openPartitionedSink(s.Address, env)
	}
	return NewSink(SinkConfig{
		Address: env.ExpandNode(s.Address), Size: env.Rotate.Size, Every: env.Rotate.Every, Header: env.Header, Role: env.QualifiedRole(), Log: env.Log,
		// With {node} in the address, no other node writes the same objects, so the sink has them exclusively.
		timeField: env.Time, zone: env.NameZone(), isOnCluster: env.IsOnCluster, exclusive: strings.Contains(s.Address, "{node}"),
	})
}
