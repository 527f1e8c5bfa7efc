package node

import (
	"weir/internal/connector/postgres"
	"weir/node/spec"
	"weir/node/tap"
	"weir/stream"
)

func assemblePostgresTap(f *spec.File, role string, cfg tap.Config, opt AssembleOptions) (stream.Tap, error) {
	t := f.Roles[role].Tap.Postgres
	return postgres.New(postgres.Config{
		URL: string(t.URL), Table: t.Table, Cursor: t.Cursor, Poll: t.Poll, Query: t.Query,
		Block: cfg.Block, BlockBytes: cfg.BlockBytes, RecordMax: cfg.RecordMax, Dir: opt.DataDir, Log: cfg.Log,
	})
}
