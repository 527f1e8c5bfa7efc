package node

import (
	"errors"

	"weir/node/spec"
	"weir/node/tap"
	"weir/stream"
)

func assembleS3Tap(f *spec.File, role string, cfg tap.Config, opt AssembleOptions) (stream.Tap, error) {
	return nil, errors.ErrUnsupported
}
