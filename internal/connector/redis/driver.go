package redis

import (
	"weir/internal/connector"
	"weir/internal/connector/redis/redisconfig"
	"weir/stream"
)

// Driver implements redisconfig.Driver.
type Driver struct{}

// OpenTap implements redisconfig.Driver.
func (Driver) OpenTap(s *redisconfig.TapSettings, env connector.TapEnv) (stream.Tap, error) {
	return NewTap(Stream{URL: string(s.URL), Stream: s.Stream, Field: s.Field}, env.Text) // env.Text says how text is split into records.
}

// OpenSink implements redisconfig.Driver.
func (Driver) OpenSink(s *redisconfig.SinkSettings, env connector.SinkEnv) (stream.Sink, error) {
	return NewSink(SinkConfig{URL: string(s.URL), Stream: env.ExpandNode(s.Stream), MaxLen: s.MaxLen, Log: env.Log})
}
