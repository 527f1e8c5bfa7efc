package node

import (
	"strings"

	"weir/node/sink"
	"weir/node/spec"
	"weir/stream"
)

func assembleS3Sink(f *spec.File, role string, opt AssembleOptions) (stream.Sink, error) {
	s := f.Roles[role].Sink
	return sink.S3(sink.S3Config{
		Address: strings.ReplaceAll(s.S3.Address, "{node}", string(opt.Node)), Size: s.Rotate.Size, Every: s.Rotate.Every, Header: s.Header,
		Role: f.Pipeline.Name + "/" + role, Log: opt.Log,
	})
}
