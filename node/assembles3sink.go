package node

import (
	"errors"

	"weir/node/spec"
	"weir/stream"
)

func assembleS3Sink(f *spec.File, role string, opt AssembleOptions) (stream.Sink, error) {
	return nil, errors.ErrUnsupported
}
