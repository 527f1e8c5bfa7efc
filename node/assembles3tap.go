package node

import (
	"cmp"
	"log/slog"

	"weir/internal/connector/s3"
	"weir/node/spec"
	"weir/node/tap"
	"weir/stream"
)

func assembleS3Tap(f *spec.File, role string, cfg tap.Config, opt AssembleOptions) (stream.Tap, error) {
	client, err := s3.Connect()
	if err != nil {
		return nil, err
	}
	r := f.Roles[role]
	cfg.Shared = r.Nodes > 1 || opt.Memory == 0 && opt.Spread == nil // else no other node reads, so the objects keep their order
	cfg.Series = f.S3Series()
	return tap.Objects(s3.NewStore(client, cmp.Or(opt.Log, slog.New(slog.DiscardHandler))), r.Tap.S3.Patterns, cfg)
}
