package node

import (
	"context"
	"log/slog"
	"strings"

	"weir/node/admin"
	"weir/node/api"
	"weir/node/links"
	"weir/node/runner"
)

// Run makes a node and runs it.
//
// Deprecated: Use [New] and [Node.Run].
func Run(ctx context.Context, cfg Config) error {
	n, err := New(cfg)
	if err != nil {
		return err
	}
	return n.Run(ctx)
}

// Logbook keeps the last lines of a log for weir logs.
//
// Deprecated: Use [admin.Logbook].
type Logbook = admin.Logbook

// NewLogbook makes a logbook that hands all lines to next.
//
// Deprecated: Use [admin.NewLogbook].
func NewLogbook(next slog.Handler) *Logbook { return admin.NewLogbook(next) }

// TwinError says that another node has, or had, the name of this one.
//
// Deprecated: Use [DuplicateError].
type TwinError = DuplicateError

// BugDeaf is a bug for the simulator to find.
//
// Deprecated: Use [links.BugDeaf].
const BugDeaf = links.BugDeaf

// BugEpochGen is a bug for the simulator to find.
//
// Deprecated: Use [runner.BugEpochGen].
const BugEpochGen = runner.BugEpochGen

// DeadList lists the dead letters of the cluster, the newest first.
//
// Deprecated: Use [api.Do] with GET /v1/dead.
func (n *Node) DeadList(ctx context.Context, p api.Pick) (api.Letters, error) {
	return n.letters.List(ctx, p)
}

// DeadShow returns one dead letter with its body.
//
// Deprecated: Use [api.Do] with GET /v1/dead/{letter}.
func (n *Node) DeadShow(ctx context.Context, p api.Pick) (api.Letter, error) {
	return n.letters.Show(ctx, p)
}

// DeadDrop removes dead letters for good.
//
// Deprecated: Use [api.Do] with DELETE /v1/dead.
func (n *Node) DeadDrop(ctx context.Context, p api.Pick) (api.Dropped, error) {
	return n.letters.Drop(ctx, p)
}

// Writable reports whether the role, named as pipeline/role, could emit a small record now.
//
// Deprecated: The status shows backpressure, in BlockedSeconds of [api.Role].
func (n *Node) Writable(role string) bool {
	pipeline, name, _ := strings.Cut(role, "/")
	return n.runner.Writable(runner.Key{Pipeline: pipeline, Role: name})
}
