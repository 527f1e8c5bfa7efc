package node

import (
	"errors"

	"weir/node/spec"
	"weir/node/tap"
	"weir/stream"
)

func assembleKafkaTap(f *spec.File, role string, cfg tap.Config, opt AssembleOptions) (stream.Tap, error) {
	return nil, errors.ErrUnsupported
}

func assembleKafkaSink(f *spec.File, role string, opt AssembleOptions) (stream.Sink, error) {
	return nil, errors.ErrUnsupported
}
