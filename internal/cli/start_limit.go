package cli

import (
	"path/filepath"

	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/record/linelimit"
)

// openTapQuota returns the quota of --limit for a role in a child of "weir up", or nil if it needs none. Each tap has a process
// of its own there, which keeps the log of its blocks in its own directory, and leaves it open until it exits.
func (cfg *startConfig) openTapQuota(role pipefile.Role) (*linelimit.TapQuota, error) {
	if role.Tap == nil {
		return nil, nil
	}
	path := ""
	if cfg.Node.DataDir != "" {
		path = filepath.Join(cfg.Node.DataDir, linelimit.CapLogName)
	}
	limited, err := linelimit.Open(path, cfg.TapLimit, cfg.RecordsInFlight)
	if limited == nil {
		return nil, err
	}
	return limited.NewTapQuota(role.Records == plan.Blocks || role.Records == plan.Tables, kinds.TapTraits(role.Tap).Endless), err
}
